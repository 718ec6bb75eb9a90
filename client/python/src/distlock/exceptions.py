"""The original Python tool's exceptions, at their original import path. Client's are in errors.py."""


class AlreadyExistsError(KeyError):
    """A lock with that key already exists."""


class NotFoundError(Exception):
    """No lock with that key exists."""


class UnreleasableError(Exception):
    """The lock's clock does not match, because it was acquired again. The message comes from the
    server.
    """


class AlreadyAcquiredError(Exception):
    """Never raised. It exists because programs written for the original Python tool may import it."""
