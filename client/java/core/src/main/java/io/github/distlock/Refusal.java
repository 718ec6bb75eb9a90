package io.github.distlock;

import java.io.Serializable;

/**
 * The details of a server's final error that has no exception class of its own.
 *
 * @param revision with REVISION_DISAGREES, the current revision
 * @param field the request field at fault, or an empty string
 */
record Refusal(long revision, String field) implements Serializable {}
