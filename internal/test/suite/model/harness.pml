/* The interface to model_test.go. Settings come from the environment, so that one verifier serves every search. */

/* A setting is a hidden variable that configure reads from the environment variable of the same name. It defaults to 0. */
#define declare(name) hidden byte name;
#define configure(name) c_code { name = getenv(#name) ? atoi(getenv(#name)) : 0; };

/* A mistake is a setting too, and is 1 in the search that plants it. */
#define planted(mistake) mistake

/* step is one atomic step. It prints its action when a counterexample is replayed. */
#define step(guard, action) d_step { guard -> printf("step: "); printf(#action); printf("\n"); action }

/* reached reports that the search got here. It does not change the state. */
#define reached(name) c_code { static int seen; if (!seen) puts("reached: " #name); seen = 1; }
#define reachedIf(condition, name) if :: condition -> reached(name) :: else fi

#define min(a, b) ((a) < (b) -> (a) : (b))
#define max(a, b) ((a) > (b) -> (a) : (b))

/* minus subtracts down to zero. Every deadline is a countdown, so runs of any length have finitely many states. */
#define minus(a, b) ((a) > (b) -> (a) - (b) : 0)

/* Clock rates, in twelfths of the true rate: 8.3% slow and 8.3% fast. */
#define SLOW 11
#define FAST 13

/* safe is the part of a duration for which a client relies on it (margin in client/sessions.go). */
#define safe(duration) ((duration) - (duration) / 6)
