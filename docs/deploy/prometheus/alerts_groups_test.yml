# The tests of the alerts on groups of locks. Those that span days are in alerts_days_test.yml.
rule_files: [alerts.yml]
evaluation_interval: 10m
tests:
  - name: a job runs too long, even during an election, but not by the state of a disconnected member
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x129 0x30'}
      - {series: 'distlock_leader{job="locks",instance="b"}', values: '0x130 1x29'}
      - {series: 'distlock_group_oldest_hold_seconds{job="locks",instance="a",group="nightly"}', values: '0+60x160'}
      - {series: 'distlock_group_oldest_hold_seconds{job="locks",instance="b",group="nightly"}', values: '0+60x142 0x17'}
      - {series: 'distlock_group_oldest_hold_seconds{job="locks",instance="b",group="other"}', values: '0+60x160'}
    promql_expr_test:
      - {expr: &long 'group by (group) (ALERTS{alertname="DistlockJobRunsLong",alertstate="firing"})', eval_time: 120m, exp_samples: []}
      - {expr: *long, eval_time: 130m, exp_samples: [{labels: '{group="nightly"}', value: 1}]}
      - {expr: *long, eval_time: 140m, exp_samples: [{labels: '{group="nightly"}', value: 1}]}
      - {expr: *long, eval_time: 150m, exp_samples: []}

  - name: workers leave items without an owner, and hold the others for a long time
    interval: 5m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x20'}
      - {series: 'distlock_group_workers{job="locks",instance="a",group="neglected"}', values: '3x20'}
      - {series: 'distlock_group_unowned_items{job="locks",instance="a",group="neglected"}', values: '0x5 2x15'}
      - {series: 'distlock_group_workers{job="locks",instance="a",group="dead"}', values: '3x5 0x15'}
      - {series: 'distlock_group_workers{job="locks",instance="a",group="nightly"}', values: '0x20'}
      - {series: 'distlock_group_workers{job="locks",instance="a",group="healthy"}', values: '3x20'}
      - {series: 'distlock_group_unowned_items{job="locks",instance="a",group="healthy"}', values: '0x11 50 0x8'}
      - {series: 'distlock_group_failing_items{job="locks",instance="a",group="healthy",worker="a",error="OSError"}', values: '0x11 50 0x8'}
      - {series: 'distlock_group_failing_items{job="locks",instance="a",group="sick",worker="a",error="OSError"}', values: '0x5 2x15'}
      - {series: 'distlock_group_oldest_hold_seconds{job="locks",instance="a",group="healthy"}', values: '100000+300x20'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="healthy"}', values: '-100000x20'}
    promql_expr_test:
      - expr: 'group by (group, alertname) (ALERTS{alertstate="firing",group!=""})'
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="DistlockItemsUnowned",group="neglected"}', value: 1}
          - {labels: '{alertname="DistlockItemsUnowned",group="dead"}', value: 1}
          - {labels: '{alertname="DistlockItemsFailing",group="sick"}', value: 1}

  # Each cluster has a group that breaks all four rules.
  - name: the job alerts leave a group to its expectations, also while no member is scraped
    interval: 10m
    input_series:
      - {series: 'distlock_leader{job="expected",instance="a"}', values: '1x30'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="expected",instance="a",group="g"}', values: '-100000x30'}
      - {series: 'distlock_group_last_success_timestamp_seconds{job="expected",instance="a",group="g"}', values: '-100000x30'}
      - {series: 'distlock_group_outcomes_total{job="expected",instance="a",group="g",outcome="failed"}', values: '0+1x30'}
      - {series: 'distlock_group_oldest_hold_seconds{job="expected",instance="a",group="g"}', values: '100000x30'}
      - {series: 'distlock_group_lost_total{job="expected",instance="a",group="g",cause="expired"}', values: '0+1x30'}
      - {series: 'distlock_group_hold_seconds_count{job="expected",instance="a",group="g"}', values: '0+1x30'}
      - {series: 'distlock_leader{job="unexpected",instance="a"}', values: '1x30'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="unexpected",instance="a",group="g"}', values: '-100000x30'}
      - {series: 'distlock_group_last_success_timestamp_seconds{job="unexpected",instance="a",group="g"}', values: '-100000x30'}
      - {series: 'distlock_group_outcomes_total{job="unexpected",instance="a",group="g",outcome="failed"}', values: '0+1x30'}
      - {series: 'distlock_group_oldest_hold_seconds{job="unexpected",instance="a",group="g"}', values: '100000x30'}
      - {series: 'distlock_group_lost_total{job="unexpected",instance="a",group="g",cause="expired"}', values: '0+1x30'}
      - {series: 'distlock_group_hold_seconds_count{job="unexpected",instance="a",group="g"}', values: '0+1x30'}
      # Member b was replaced when the file was added.
      - {series: 'distlock_group_expected{job="expected",instance="a",group="g"}', values: '1x10 stale _ _ 1x5 0x10'}
      - {series: 'distlock_group_expected{job="expected",instance="b",group="g"}', values: '0 stale'}
      # Only member b has the expectation, so it may not be in force.
      - {series: 'distlock_group_expected{job="unexpected",instance="a",group="g"}', values: '0x30'}
      - {series: 'distlock_group_expected{job="unexpected",instance="b",group="g"}', values: '1x30'}
    promql_expr_test:
      - {expr: &count 'count by (job) (ALERTS{alertstate="firing",group="g"})', eval_time: 1h, exp_samples: [{labels: '{job="unexpected"}', value: 4}]}
      - {expr: *count, eval_time: 2h10m, exp_samples: [{labels: '{job="unexpected"}', value: 4}]}
      - {expr: *count, eval_time: 4h, exp_samples: [{labels: '{job="unexpected"}', value: 4}, {labels: '{job="expected"}', value: 4}]}
