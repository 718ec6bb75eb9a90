# promtool test rules *_test.yml
#
# These tests mainly check when alerts must stay silent, and the text of one alert.
# TestEveryAlertFires uses metrics from real servers to check that each alert fires.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: an election, a restart and a busy minute trigger no alert
    interval: 15s
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x40 0x200'}
      - {series: 'distlock_leader{job="locks",instance="b"}', values: '0x42 1x198'}
      - {series: 'distlock_term{job="locks",instance="a"}', values: '7x40 8x200'}
      - {series: 'distlock_member_up{job="locks",instance="b",member="a"}', values: '_x42 0x4 1x194'}
      - {series: 'distlock_member_lag_entries{job="locks",instance="b",member="a"}', values: '_x42 3000x20 0x178'}
      - {series: 'distlock_limit_used_ratio{job="locks",instance="a",limit="calls"}', values: '0.1x100 0.95x8 0.1x132'}
      - {series: 'distlock_lost_total{job="locks",instance="a",what="hold",cause="expired"}', values: '0+1x240'}
      - {series: 'distlock_grants_total{job="locks",instance="a"}', values: '0+1000x240'}
      - {series: 'distlock_refused_total{job="locks",instance="a",reason="SLOW_READER"}', values: '0x100 1x140'}
      - {series: 'distlock_disk_free_bytes{job="locks",instance="a"}', values: '50e9-1e3x240'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 28m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 60m, exp_samples: []}

  - name: an alert names its subject
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x20'}
      - {series: 'distlock_limit_used_ratio{job="locks",instance="a",limit="leases"}', values: '0.9x20'}
      - {series: 'process_open_fds{job="locks",instance="a"}', values: '950x20'}
      - {series: 'process_max_fds{job="locks",instance="a"}', values: '1000x20'}
      - {series: 'distlock_build_info{job="locks",instance="a",version="1"}', values: '1x20'}
      - {series: 'process_open_fds{job="another program",instance="a"}', values: '950x20'}
      - {series: 'process_max_fds{job="another program",instance="a"}', values: '1000x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: DistlockLimitNear
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, instance: a, limit: leases}
            exp_annotations:
              summary: a is near its limit on leases
              description: 90% of the limit is in use. Requests over the limit are rejected.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlocklimitnear
          - exp_labels: {severity: ticket, job: locks, instance: a, limit: open files}
            exp_annotations:
              summary: a is near its limit on open files
              description: 95% of the limit is in use. Requests over the limit are rejected.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlocklimitnear

  - name: a dead cluster is detected even while other clusters are healthy
    interval: 5m
    input_series:
      - {series: 'distlock_leader{job="orders",instance="a"}', values: '1x3 stale'}
      - {series: 'distlock_leader{job="stock",instance="a"}', values: '1x3 0x3'}
      - {series: 'distlock_leader{job="stock",instance="b"}', values: '0x3 stale'}
      - {series: 'distlock_leader{job="billing",instance="a"}', values: '1x6'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}
      - {expr: &firing 'group by (alertname, job) (ALERTS{alertstate="firing"})', eval_time: 25m, exp_samples: [{labels: '{alertname="DistlockNoLeader",job="orders"}', value: 1}, {labels: '{alertname="DistlockNoLeader",job="stock"}', value: 1}]}

  - name: nothing was ever scraped
    interval: 1m
    input_series:
      - {series: 'up{job="another program",instance="a"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="DistlockNoLeader"}', value: 1}]}

  - name: the initial writes of a new server do not predict a full disk
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x20'}
      - {series: 'distlock_disk_free_bytes{job="locks",instance="a"}', values: '14e9-10e6x10 13.9e9x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}

  - name: typos and renewed certificates trigger no alert, but a job that is rejected every five minutes does until it is repaired
    interval: 15s
    input_series:
      - {series: 'distlock_refused_total{job="typos",instance="a",reason="TOKEN_UNKNOWN"}', values: '0 30x35 60x120'}
      - {series: 'distlock_refused_total{job="contention",instance="a",reason="LOCK_HELD"}', values: '1+1x150'}
      - {series: 'distlock_refused_total{job="rotation",instance="a",reason="CERTIFICATE_EXPIRED"}', values: '1+1x150'}
      - {series: 'distlock_refused_total{job="cron",instance="a",reason="TOKEN_UNKNOWN"}', values: '0 1x19 2x130'}
      - {series: 'distlock_refused_total{job="cron",instance="b",reason="TOKEN_UNKNOWN"}', values: '0x40 1x19 2x90'}
    promql_expr_test:
      - expr: 'group by (job) (present_over_time(ALERTS{alertname="DistlockAuthenticationFails",alertstate="firing"}[1h]))'
        eval_time: 26m
        exp_samples: [{labels: '{job="cron"}', value: 1}]
      - {expr: 'ALERTS{alertname="DistlockAuthenticationFails"}', eval_time: 26m, exp_samples: []}

  # The new leader measures the wait from 0, and takes a while to report the cap. After eight minutes, only a younger waiter remains.
  - name: a long wait and a cap outlast a failover, and then end
    interval: 30s
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x5 0x20'}
      - {series: 'distlock_leader{job="locks",instance="b"}', values: '0x5 1x20'}
      - {series: 'distlock_term{job="locks",instance="b"}', values: '2x5 3x20'}
      - {series: 'distlock_oldest_waiter_seconds{job="locks",instance="a"}', values: '3570+30x5 0x20'}
      - {series: 'distlock_oldest_waiter_seconds{job="locks",instance="b"}', values: '0x6 20+30x9 5+30x9'}
      - {series: 'distlock_cap_reached{job="locks",instance="a",principal="token:batch",cap="max-leases",owners="x has 5"}', values: '5x5 stale'}
      - {series: 'distlock_cap_reached{job="locks",instance="b",principal="token:batch",cap="max-leases",owners="y has 5"}', values: '_x7 5x9 stale'}
    promql_expr_test:
      - expr: 'sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1h]))' # evaluations in which it fired
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="DistlockOldestWaiter",instance="a"}', value: 8}
          - {labels: '{alertname="DistlockCapReached",instance="a"}', value: 8}

  - name: an alert outlasts the death of the member or worker that it is about
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x20'}
      - {series: 'distlock_member_up{job="locks",instance="a",member="n2"}', values: '1x15 0x3 1'}
      - {series: 'distlock_differing_settings{job="locks",instance="a"}', values: '1x15 0x4'}
      - {series: 'distlock_group_workers{job="locks",instance="a",group="g"}', values: '1x15 0x3 1'}
      - {series: 'distlock_group_failing_items{job="locks",instance="a",group="g",worker="w",error="OSError"}', values: '2x15 stale'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname=~"DistlockSettingsDiffer|DistlockItemsFailing"})', eval_time: 19m, exp_samples: [{labels: '{}', value: 2}]}
      - {expr: ALERTS, eval_time: 20m, exp_samples: []}

  - name: a follower cannot reach the leader, and another member is down
    interval: 15s
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x20'}
      - {series: 'distlock_member_up{job="locks",instance="a",member="n1"}', values: '1x20'}
      - {series: 'distlock_member_up{job="locks",instance="a",member="n2"}', values: '1x20'}
      - {series: 'distlock_member_up{job="locks",instance="a",member="n3"}', values: '0x20'}
      - {series: 'distlock_peer_reachable{job="locks",instance="b",member="n1"}', values: '0x20'}
      - {series: 'distlock_peer_reachable{job="locks",instance="b",member="n3"}', values: '0x20'}
      - {series: 'distlock_peer_reachable{job="locks",instance="a",member="n2"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: DistlockMemberUnreachable
        exp_alerts:
          - exp_labels: {severity: page, job: locks, instance: b, member: n1}
            exp_annotations:
              summary: b cannot reach member n1 of locks
              description: A member that cannot reach the leader rejects HTTP clients, and a failover may not work. Run distlock doctor.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockmemberunreachable

  - name: a principal is at its cap
    interval: 15s
    input_series:
      - {series: 'distlock_cap_reached{job="locks",instance="a",principal="token:batch",cap="max-leases",owners="leaky has 5"}', values: '5x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: DistlockCapReached
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, instance: a, principal: 'token:batch', cap: max-leases, owners: leaky has 5}
            exp_annotations:
              summary: token:batch has reached its max-leases in locks
              description: Requests of all clients with that principal are being refused. Among its owners, leaky has 5.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockcapreached
