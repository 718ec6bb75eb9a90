package io.github.distlock;

import java.io.IOException;
import java.net.ConnectException;
import java.net.ProtocolException;
import java.net.UnknownHostException;
import java.net.http.HttpConnectTimeoutException;
import java.nio.channels.UnresolvedAddressException;
import java.security.cert.CertificateException;
import java.security.cert.CertificateExpiredException;
import java.security.cert.CertificateNotYetValidException;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;

/** Classifies failed requests as final errors or as failures that a retry may overcome. */
final class Failures {
    private static final int DEADLINE_EXCEEDED = 4;
    private static final int UNAVAILABLE = 14;
    private static final Set<String> NOT_EXECUTED =
            Set.of("NOT_LEADER", "STOPPING", "LOG_FAILED", "ISSUER_UNAVAILABLE", "LEVEL_TOO_LOW", "CERTIFICATE_EXPIRED", "OTHER_CLUSTER");
    private static final Set<String> INTERRUPTED = Set.of("SUPERSEDED", "CANCELED");
    private static final Set<Integer> PROXY_STATUSES = Set.of(408, 429, 499);
    /** A proxy's objections to the credentials or the size of a request, which no retry overcomes. */
    private static final Set<Integer> REQUEST_STATUSES = Set.of(401, 407, 413, 414, 431);
    /** Limits the sequence numbers above the lowest open one that the server may never hear of. Each is a gap in its record of ended requests. */
    private static final long MAX_FORGOTTEN = 1024;

    private Failures() {}

    /** Reports whether a request that a limit has refused needs no abandon. {@code lowestOpen} is 0 without an explicit lease. */
    static boolean mayForget(DistlockException error, boolean isFirst, long id, long lowestOpen) {
        return error.refusal != null && error.refusal.notExecuted() && isFirst && (lowestOpen == 0 || id - lowestOpen < MAX_FORGOTTEN);
    }

    /** Converts an error response, which may come from a proxy or an unrelated server. */
    static DistlockException fromResponse(int status, String body) {
        Json failure = Json.parse(body);
        if (failure == null || !failure.has("reason") || !failure.has("code")) {
            return foreign(status, body);
        }
        return fromFailure(failure);
    }

    /** Converts the error body of a request, or the failure of an operation on a stream. */
    static DistlockException fromFailure(Json failure) {
        String reason = failure.text("reason");
        String message = failure.text("message");
        long code = failure.number("code");
        boolean notExecuted = NOT_EXECUTED.contains(reason);
        if (notExecuted || code == UNAVAILABLE || code == DEADLINE_EXCEEDED || INTERRUPTED.contains(reason)) {
            var kind = notExecuted ? AttemptFailure.Kind.NOT_EXECUTED : AttemptFailure.Kind.UNKNOWN;
            return new AttemptFailure(kind, reason, message, failure.object("metadata").text("cluster"));
        }
        if (LockLostException.reportsReplaced(failure.object("problem"))) { // a retry gets REQUEST_ENDED
            return LockLostException.reported("lease", failure.object("problem"));
        }
        if (message.endsWith(": unknown field")) { // the API has no other sign of a field that the server lacks
            return refusal("LEVEL_TOO_LOW", "the server is too old for this client (" + message + "); upgrade it", failure);
        }
        return switch (reason) {
            case "LOCK_HELD", "WAIT_TIMEOUT" -> new NotAcquiredException(reason, message, isOnlyDelayed(failure.object("problem")));
            case "GRACE_PERIOD" -> new GracePeriodException(message, isOnlyDelayed(failure.object("problem")));
            case "NOT_HELD", "LEASE_ENDED", "LEASE_NOT_FOUND" -> LockLostException.reported("lease", failure.object("problem"));
            default -> refusal(reason, message, failure);
        };
    }

    /** {@code hasResponded} means that the endpoint is known to speak HTTP. */
    static AttemptFailure fromNetwork(IOException error, boolean hasResponded) {
        for (Throwable t = error; t != null; t = t.getCause()) {
            if (t instanceof CertificateException) {
                return permanent("cannot verify the server's certificate (" + verificationProblem(t) + "); check the CA file and the host name");
            }
            if (t instanceof ProtocolException) {
                return permanent("the server does not speak HTTP/1.1; use its HTTP port, 50080 by default");
            }
            // The JDK distinguishes these from a broken connection only in the message.
            String tls = t instanceof SSLException ? String.valueOf(t.getMessage()) : "";
            if (tls.contains("plaintext connection")) {
                return permanent("the server does not use TLS; use http://");
            }
            if (tls.matches(".*fatal alert: (\\w*certificate\\w*|unknown_ca).*")) {
                return permanent("the server rejected the client certificate; use an unexpired one that its --tls-client-ca has signed");
            }
        }
        boolean unsent = error instanceof ConnectException || error instanceof HttpConnectTimeoutException;
        var failure = unsent
                ? new AttemptFailure(AttemptFailure.Kind.UNSENT, connectProblem(error))
                : new AttemptFailure(AttemptFailure.Kind.UNKNOWN, exchangeProblem(error, hasResponded));
        failure.initCause(error);
        return failure;
    }

    /** Converts the refusal of an upgrade. A status from 500 may only mean that the server has no leader or is restarting. */
    static AttemptFailure fromUpgrade(int status) {
        String reason = status < 500 ? AttemptFailure.NO_STREAM : "UNAVAILABLE";
        return new AttemptFailure(AttemptFailure.Kind.UNSENT, reason, "HTTP status " + status + " instead of a WebSocket", "");
    }

    private static String connectProblem(IOException error) {
        if (error instanceof HttpConnectTimeoutException) {
            return "timed out while connecting; check the address and any firewall";
        }
        if (hasCause(error, UnresolvedAddressException.class) || hasCause(error, UnknownHostException.class)) {
            return "cannot resolve the host name";
        }
        // The JDK retries a failed connect on the closed channel, which discards the system's error.
        return "cannot connect: " + innermostMessage(error, "connection refused, or no route to the host");
    }

    private static String exchangeProblem(IOException error, boolean hasResponded) {
        String summary = hasCause(error, SSLException.class) ? "TLS failed: " : "the connection broke: ";
        String advice = hasResponded ? "" : "; check that this is the HTTP port, 50080 by default, and not the gRPC port";
        return summary + innermostMessage(error, error.getClass().getSimpleName()) + advice;
    }

    private static String verificationProblem(Throwable error) {
        String detail = innermostMessage(error, "no details");
        if (hasCause(error, CertificateExpiredException.class)) {
            return "it has expired; " + detail;
        }
        return hasCause(error, CertificateNotYetValidException.class) ? "it is not valid yet; " + detail : detail;
    }

    private static boolean hasCause(Throwable error, Class<? extends Throwable> type) {
        return causes(error).anyMatch(type::isInstance);
    }

    static String innermostMessage(Throwable error, String fallback) {
        return causes(error).map(Throwable::getMessage).filter(Objects::nonNull).reduce(fallback, (outer, inner) -> inner);
    }

    private static Stream<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause);
    }

    private static boolean isOnlyDelayed(Json problem) {
        List<Json> obstacles = problem.objects("obstacles");
        return obstacles.size() == 1 && obstacles.get(0).number("holderCount") == 0 && obstacles.get(0).objects("ahead").isEmpty();
    }

    private static DistlockException refusal(String reason, String message, Json failure) {
        Json problem = failure.object("problem");
        boolean notExecuted = failure.object("metadata").text("executed").equals("false");
        boolean isAnonymous = failure.object("metadata").text("anonymous").equals("true");
        String advice = isAnonymous ? Environment.ofProcess().misplacedTokenAdvice() : "";
        return new DistlockException(reason, message + advice, new Refusal(problem.number("revision"), problem.text("field"), notExecuted));
    }

    private static AttemptFailure foreign(int status, String body) {
        if (status == 200 || status >= 500 || PROXY_STATUSES.contains(status)) {
            return new AttemptFailure(AttemptFailure.Kind.UNKNOWN, "HTTP status " + status + " without a distlock response");
        }
        if (body.contains("HTTP request to an HTTPS server")) {
            return permanent("the server requires TLS; use https://");
        }
        String message = "HTTP status " + status + " without a distlock response; check the URL and any proxy";
        if (REQUEST_STATUSES.contains(status)) {
            return permanent(message);
        }
        return new AttemptFailure(AttemptFailure.Kind.PERMANENT, AttemptFailure.MISROUTED, message, "");
    }

    private static AttemptFailure permanent(String message) {
        return new AttemptFailure(AttemptFailure.Kind.PERMANENT, message);
    }
}
