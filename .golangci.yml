# These limits apply to new code only, tests included. make lint runs go vet and staticcheck on all code.
version: "2"
run:
  build-tags: [alerts, dependency, examples, full, helm, large, lint, mcp, model, original, promises, recipes, upgrade]
linters:
  default: none
  enable: [gocyclo, ineffassign, lll, misspell]
  settings:
    gocyclo:
      min-complexity: 20
    lll:
      line-length: 160
    misspell:
      locale: US
issues:
  new-from-rev: 5ae05ea5f20f3e53c6ee043612da1f6afdaa1237
  max-issues-per-linter: 0
  max-same-issues: 0
