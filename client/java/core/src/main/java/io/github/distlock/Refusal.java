package io.github.distlock;

import java.io.Serializable;

/**
 * The details of a server's final error that has no exception class of its own.
 *
 * @param revision with REVISION_DISAGREES, the current revision
 * @param field the request field at fault, or an empty string
 * @param notExecuted the server guarantees that the call has left nothing behind
 */
record Refusal(long revision, String field, boolean notExecuted) implements Serializable {}
