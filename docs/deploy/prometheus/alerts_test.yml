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
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x1000'}
      - {series: 'distlock_disk_free_bytes{job="locks",instance="a"}', values: '14e9-10e6x10 13.9e9x1000'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - {expr: *firing, eval_time: 5h30m, exp_samples: []}
      - {expr: *firing, eval_time: 8h, exp_samples: []}

  - name: a disk that will be full within a day
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x1000'}
      - {series: 'distlock_disk_free_bytes{job="locks",instance="a"}', values: '30e9-20e6x1000'}
    promql_expr_test:
      - {expr: *firing, eval_time: 7h, exp_samples: [{labels: '{alertname="DistlockDiskFull",job="locks"}', value: 1}]}

  - name: a follower cannot reach the leader, and another member is down
    interval: 15s
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x20'}
      - {series: 'distlock_member_up{job="locks",instance="a",member="n1"}', values: '1x20'}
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
