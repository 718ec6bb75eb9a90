/*
 * The safety margin, with two equal clients that take turns on one lock under implicit leases, and one server.
 *
 * In every tick, each of the three clocks independently runs 8.3% slow, true or 8.3% fast. A client has one request in flight,
 * which acquires the lock or renews its lease. The request and its response can be lost, or delayed for any time.
 */

#include "harness.pml"

#define SETTINGS(X) \
  X(TTL) /* in twelfths of a tick */
SETTINGS(declare)

#define MISTAKES(X) \
  X(margin_of_a_seventh)   /* the margin is a seventh of the TTL */ \
  X(clock_beyond_bound)    /* a client's clock can run 16.7% slow */ \
  X(counted_from_response) /* the TTL counts from the response */
MISTAKES(declare)

mtype = { SENT, ANSWERED };

typedef Client {
  byte left;   /* for how long it relies on the lock */
  mtype stage; /* of its request, or 0 */
  bit renews;  /* the request is a renewal */
  byte offered /* what left would become if the response arrived now */
};
Client client[2];

#define NOBODY 2
byte holder = NOBODY;
byte leaseLeft;
byte lastUser = NOBODY; /* the client that last relied on the lock */

#define reliance (planted(margin_of_a_seventh) -> TTL - TTL / 7 : safe(TTL))
#define slowest (planted(clock_beyond_bound) -> SLOW - 1 : SLOW)

inline forget(c) { c.stage = 0; c.renews = 0; c.offered = 0 }

/* A loss is final, so a renewal ends with the lock. */
inline tickClient(c, rate) {
  c.left = minus(c.left, rate);
  c.offered = minus(c.offered, rate);
  if
  :: c.offered == 0 || (c.renews && c.left == 0) -> forget(c)
  :: else
  fi
}

inline serve(i) {
  if
  :: holder == (client[i].renews -> i : NOBODY) -> holder = i; leaseLeft = TTL; client[i].stage = ANSWERED
  :: else -> forget(client[i])
  fi
}

inline receive(i) {
  client[i].left = (planted(counted_from_response) -> reliance : client[i].offered);
  reachedIf(client[i].renews, renewed);
  reachedIf(i == 0 && lastUser == 1, first_after_second);
  reachedIf(i == 1 && lastUser == 0, second_after_first);
  lastUser = i;
  forget(client[i])
}

#define CLIENT_STEPS(i) \
  :: step(!client[i].stage, client[i].stage = SENT; client[i].renews = client[i].left > 0; client[i].offered = reliance) \
  :: step(client[i].stage == SENT, serve(i)) \
  :: step(client[i].stage == ANSWERED, receive(i)) \
  :: step(client[i].stage, forget(client[i])) \
  :: step(holder == i && client[i].left > 0, client[i].left = 0; forget(client[i]); holder = NOBODY; leaseLeft = 0; reached(released))

inline tick(a, b, server) { tickClient(client[0], a); tickClient(client[1], b); leaseLeft = minus(leaseLeft, server) }

#define TICK(a, b, server) :: step(true, tick(a, b, server))
#define SERVER_RATES(a, b) TICK(a, b, SLOW) TICK(a, b, 12) TICK(a, b, FAST)
#define OTHER_RATES(a) SERVER_RATES(a, slowest) SERVER_RATES(a, 12) SERVER_RATES(a, FAST)

active proctype clocks() {
  d_step {
    SETTINGS(configure)
    MISTAKES(configure)
  }
  do
  :: client[0].left && client[1].left -> assert(!(client[0].left && client[1].left))
  :: step(holder != NOBODY && leaseLeft == 0, holder = NOBODY; reached(lease_expires))
  CLIENT_STEPS(0)
  CLIENT_STEPS(1)
  OTHER_RATES(slowest)
  OTHER_RATES(12)
  OTHER_RATES(FAST)
  od
}
