package io.github.distlock;

import java.util.List;

/**
 * A notice that locks are about to be lost, because renewals fail or a maximum hold time ends, or that a call cannot reach
 * any server.
 *
 * @param names the locks, which are still held; empty if the warning is about a call
 * @param message a description for a log
 */
public record Warning(List<String> names, String message) {}
