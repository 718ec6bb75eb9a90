import os

bind = os.environ["SERVICE_ADDRESS"]
timeout = graceful_timeout = 600
