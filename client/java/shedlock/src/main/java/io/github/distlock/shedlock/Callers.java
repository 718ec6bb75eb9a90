package io.github.distlock.shedlock;

import java.util.List;
import java.util.Set;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.LockingTaskExecutor;

/**
 * Finds out who is calling a provider. An executor runs its task on the same thread until it unlocks. Any other caller may never unlock,
 * and rely on {@code lockAtMostFor}, as ShedLock's own provider tests do. Only the stack tells them apart.
 */
final class Callers {
    /** Hidden frames include the lambdas that implement a provider. */
    private static final StackWalker STACK =
            StackWalker.getInstance(Set.of(StackWalker.Option.RETAIN_CLASS_REFERENCE, StackWalker.Option.SHOW_HIDDEN_FRAMES));

    private Callers() {}

    /** Reports whether the innermost executor is calling a provider, which may wrap ours, and is not running a task. */
    static boolean isExecutorLocking() {
        List<Class<?>> classes = STACK.walk(frames -> frames.<Class<?>>map(StackWalker.StackFrame::getDeclaringClass).toList());
        for (int i = 1; i < classes.size(); i++) {
            if (LockingTaskExecutor.class.isAssignableFrom(classes.get(i))) {
                return LockProvider.class.isAssignableFrom(classes.get(i - 1));
            }
        }
        return false;
    }
}
