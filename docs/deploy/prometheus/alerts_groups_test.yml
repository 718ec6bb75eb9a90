# The tests of the alerts on groups of locks. In promtool, time starts at 0, so 3600 is a release in the first hour.
rule_files: [alerts.yml]
evaluation_interval: 10m
tests:
  - name: a job has not run
    interval: 10m
    input_series:
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="stopped"}', values: '0x5 3600x500'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="never"}', values: '0x500'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="other"}', values: '0x500'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="added"}', values: '_x144 0x356'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="removed"}', values: '0x5 3600x20 stale'}
      # Member a is stuck with an old state, and b is a new member.
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="daily"}', values: '0x5 3600x500'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="b",group="daily"}', values: '_x140 0 3600x8 90000x143 176400x143 262800x70'}
      # An in-memory server forgets the release when it restarts, and comes back under another name.
      - {series: 'distlock_group_last_release_timestamp_seconds{job="memory",instance="a",group="forgotten"}', values: '0x5 3600x100 stale'}
      - {series: 'distlock_group_last_release_timestamp_seconds{job="memory",instance="b",group="forgotten"}', values: '_x110 0x390'}
    promql_expr_test:
      - expr: &firing 'group by (group) (ALERTS{alertname="DistlockJobNotRun",alertstate="firing"})'
        eval_time: 26h
        exp_samples: []
      - {expr: *firing, eval_time: 27h, exp_samples: [{labels: '{group="never"}', value: 1}]}
      - expr: *firing
        eval_time: 49h
        exp_samples: [{labels: '{group="never"}', value: 1}, {labels: '{group="stopped"}', value: 1}, {labels: '{group="forgotten"}', value: 1}]
      - expr: *firing
        eval_time: 80h
        exp_samples:
          - {labels: '{group="never"}', value: 1}
          - {labels: '{group="stopped"}', value: 1}
          - {labels: '{group="forgotten"}', value: 1}
          - {labels: '{group="added"}', value: 1}

  - name: the alert keeps firing while all members restart, and ends with the next release
    interval: 10m
    input_series:
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="nightly"}', values: '0x5 3600x173 stale _ 0 3600x2 111600x5'}
    alert_rule_test:
      - eval_time: 30h
        alertname: DistlockJobNotRun
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, group: nightly}
            exp_annotations:
              summary: nightly in locks has not run for at least 1d 5h 0m 0s
              description: No lock of this group has been released cleanly in that time. The job has not started, is still running, or lost its lock.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockjobnotrun
    promql_expr_test:
      - {expr: *firing, eval_time: 30h20m, exp_samples: [{labels: '{group="nightly"}', value: 1}]}
      - {expr: *firing, eval_time: 31h, exp_samples: []}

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

  - name: losses add up across leaders, restarts and causes, but two losses or a small share trigger no alert
    interval: 10m
    input_series:
      - {series: 'distlock_group_lost_total{job="locks",instance="a",group="flaky",cause="expired"}', values: '0x40 1x5 0x5 1x10'}
      - {series: 'distlock_group_lost_total{job="locks",instance="b",group="flaky",cause="overdue"}', values: '0x55 1x10'}
      - {series: 'distlock_group_hold_seconds_count{job="locks",instance="a",group="flaky"}', values: '0+1x65'}
      - {series: 'distlock_group_lost_total{job="locks",instance="a",group="twice",cause="expired"}', values: '0x40 2x25'}
      - {series: 'distlock_group_hold_seconds_count{job="locks",instance="a",group="twice"}', values: '0x40 2x25'}
      - {series: 'distlock_group_lost_total{job="locks",instance="a",group="busy",cause="expired"}', values: '0+1x65'}
      - {series: 'distlock_group_hold_seconds_count{job="locks",instance="a",group="busy"}', values: '0+1000x65'}
    alert_rule_test:
      - {eval_time: 9h, alertname: DistlockGroupLosesLocks, exp_alerts: []}
      - eval_time: 10h
        alertname: DistlockGroupLosesLocks
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, group: flaky}
            exp_annotations:
              summary: flaky in locks keeps losing its locks
              description: 3 holds ended without a release in six hours, which is more than 5% of the holds that ended.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockgrouploseslocks

  - name: a job runs but has stopped succeeding
    interval: 10m
    input_series:
      - {series: 'distlock_group_last_success_timestamp_seconds{job="locks",instance="a",group="failing"}', values: '0x5 3600x300'}
      - {series: 'distlock_group_outcomes_total{job="locks",instance="a",group="failing",outcome="failed"}', values: '0x150 1x155'}
      - {series: 'distlock_group_last_success_timestamp_seconds{job="locks",instance="a",group="retried"}', values: '0x5 3600x145 93600x150'}
      - {series: 'distlock_group_outcomes_total{job="locks",instance="a",group="retried",outcome="failed"}', values: '0x150 1x155'}
      # Its clients report no outcomes.
      - {series: 'distlock_group_last_success_timestamp_seconds{job="locks",instance="a",group="silent"}', values: '0x305'}
      - {series: 'distlock_group_outcomes_total{job="locks",instance="a",group="silent",outcome="failed"}', values: '0x305'}
    promql_expr_test:
      - expr: &failing 'group by (group) (ALERTS{alertname="DistlockJobFails",alertstate="firing"})'
        eval_time: 26h30m
        exp_samples: []
      - {expr: *failing, eval_time: 28h, exp_samples: [{labels: '{group="failing"}', value: 1}]}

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
