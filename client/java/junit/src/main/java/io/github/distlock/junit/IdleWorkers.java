package io.github.distlock.junit;

import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.stream.Stream;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.Lifecycle;
import org.springframework.context.event.ContextRefreshedEvent;
import org.springframework.test.context.TestContext;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.test.context.TestExecutionListener;
import org.springframework.test.context.TestExecutionListeners;

/**
 * Stops the DividedWork beans of cached contexts until a test uses them again. Before version 7, Spring leaves such contexts running,
 * and their workers would take a share of the current test's items.
 */
final class IdleWorkers implements TestExecutionListener {
    private static final String CONTEXT = IdleWorkers.class.getName();
    /** The number of running tests in each context. It also guards STOPPED. */
    private static final Map<ConfigurableApplicationContext, Integer> TESTS = new HashMap<>();
    private static final Set<Lifecycle> STOPPED = Collections.newSetFromMap(new WeakHashMap<>());

    /** Counts a context as idle once it has started, because JUnit may skip every test that it was loaded for. */
    static void track(ConfigurableApplicationContext context, Class<?> testClass) {
        TestExecutionListeners listeners = TestContextAnnotationUtils.findMergedAnnotation(testClass, TestExecutionListeners.class);
        if (listeners != null && listeners.mergeMode() == TestExecutionListeners.MergeMode.REPLACE_DEFAULTS) {
            return; // without this listener, nothing would restart the workers
        }
        context.addApplicationListener(event -> {
            if (event instanceof ContextRefreshedEvent) {
                synchronized (TESTS) {
                    TESTS.putIfAbsent(context, 0);
                }
            }
        });
    }

    @Override
    public void beforeTestMethod(TestContext test) {
        if (!test.hasApplicationContext() || !(test.getApplicationContext() instanceof ConfigurableApplicationContext current)) {
            return;
        }
        synchronized (TESTS) {
            test.setAttribute(CONTEXT, current);
            withParents(current).forEach(context -> TESTS.merge(context, 1, Integer::sum));
            TESTS.keySet().removeIf(context -> !context.isActive());
            TESTS.forEach((context, running) -> {
                if (running == 0) {
                    workers(context).forEach(IdleWorkers::stop);
                }
            });
            withParents(current).forEach(context -> workers(context).forEach(IdleWorkers::restart));
        }
    }

    @Override
    public void afterTestMethod(TestContext test) {
        synchronized (TESTS) {
            if (test.removeAttribute(CONTEXT) instanceof ConfigurableApplicationContext current) {
                withParents(current).forEach(used -> TESTS.computeIfPresent(used, (context, running) -> running - 1));
            }
        }
    }

    private static List<ConfigurableApplicationContext> withParents(ApplicationContext context) {
        return Stream.iterate(context, ConfigurableApplicationContext.class::isInstance, ApplicationContext::getParent)
                .map(ConfigurableApplicationContext.class::cast).toList();
    }

    private static void restart(Lifecycle worker) {
        if (STOPPED.remove(worker)) {
            worker.start();
        }
    }

    private static void stop(Lifecycle worker) {
        if (worker.isRunning()) {
            STOPPED.add(worker);
            worker.stop();
        }
    }

    /** Matches the class by name, because an application need not have distlock-spring. */
    private static List<Lifecycle> workers(ConfigurableApplicationContext context) {
        return context.getBeansOfType(Lifecycle.class, false, false).values().stream()
                .filter(bean -> bean.getClass().getName().equals("io.github.distlock.spring.DividedWork")).toList();
    }
}
