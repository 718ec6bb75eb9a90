version: v2
modules:
  - path: .
lint:
  use: [STANDARD]
  except:
    # Prefer short message names: LockService.Get takes a GetRequest.
    - RPC_REQUEST_STANDARD_NAME
    - RPC_RESPONSE_STANDARD_NAME
  ignore:
    # The original Python tool's protocol, which must stay unchanged.
    - distlock/distlock.proto
    # Unmodified copies of Google's definitions.
    - google
breaking:
  use: [FILE]
