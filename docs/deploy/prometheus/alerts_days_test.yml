# The tests that span hours or days. They are apart from alerts_test.yml, because a file has one evaluation interval.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - name: a dead cluster is still reported after days
    interval: 1h
    input_series:
      - {series: 'distlock_leader{job="orders",instance="a"}', values: '1x3 stale'}
      - {series: 'distlock_leader{job="stock",instance="a"}', values: '1x3 0x120'}
      - {series: 'distlock_leader{job="stock",instance="b"}', values: '0x3 stale'}
      - {series: 'distlock_leader{job="billing",instance="a"}', values: '1x120'}
    promql_expr_test:
      - expr: &firing 'group by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 5d
        exp_samples:
          - {labels: '{alertname="DistlockNoLeader",job="orders"}', value: 1}
          - {labels: '{alertname="DistlockNoLeader",job="stock"}', value: 1}

  - name: the backup alert fires even if a restart has cleared the backup timestamp
    interval: 1h
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x72'}
      - {series: 'distlock_last_backup_timestamp_seconds{job="locks",instance="a"}', values: '_ 3600x3 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 2d, exp_samples: []}
      - {expr: *firing, eval_time: 3d, exp_samples: [{labels: '{alertname="DistlockBackupOld",job="locks"}', value: 1}]}

  - name: the history alert ignores the age limit, and ends after the size limit was raised
    interval: 1h
    input_series:
      - {series: 'distlock_leader{job="full",instance="a"}', values: '1x24'}
      - {series: 'distlock_history_shortened{job="full",instance="a"}', values: '1x24'}
      - {series: 'distlock_history_start_timestamp_seconds{job="full",instance="a"}', values: '0+3000x9 27000x14'}
      - {series: 'distlock_history_shortened{job="old",instance="a"}', values: '0x24'}
      - {series: 'distlock_history_start_timestamp_seconds{job="old",instance="a"}', values: '0+3600x24'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9h, exp_samples: [{labels: '{alertname="DistlockHistoryShortened",job="full"}', value: 1}]}
      - {expr: *firing, eval_time: 16h, exp_samples: []}

  - name: the initial writes of a new server do not predict a full disk hours later
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x1000'}
      - {series: 'distlock_disk_free_bytes{job="locks",instance="a"}', values: '14e9-10e6x10 13.9e9x1000'}
    promql_expr_test:
      - {expr: *firing, eval_time: 6h, exp_samples: []}
      - {expr: *firing, eval_time: 8h, exp_samples: []}

  - name: a disk that will be full within a day
    interval: 1m
    input_series:
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x1000'}
      - {series: 'distlock_disk_free_bytes{job="locks",instance="a"}', values: '30e9-20e6x1000'}
    promql_expr_test:
      - {expr: *firing, eval_time: 7h, exp_samples: [{labels: '{alertname="DistlockDiskFull",job="locks"}', value: 1}]}

  # In promtool, time starts at 0, so 3600 is a release in the first hour.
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
      - expr: &idle 'group by (group) (ALERTS{alertname="DistlockJobNotRun",alertstate="firing"})'
        eval_time: 27h
        exp_samples: []
      - {expr: *idle, eval_time: 28h, exp_samples: [{labels: '{group="never"}', value: 1}]}
      - expr: *idle
        eval_time: 49h
        exp_samples: [{labels: '{group="never"}', value: 1}, {labels: '{group="stopped"}', value: 1}, {labels: '{group="forgotten"}', value: 1}]
      - expr: *idle
        eval_time: 80h
        exp_samples:
          - {labels: '{group="never"}', value: 1}
          - {labels: '{group="stopped"}', value: 1}
          - {labels: '{group="forgotten"}', value: 1}
          - {labels: '{group="added"}', value: 1}

  - name: the alert keeps firing while all members restart, and ends with the next release
    interval: 10m
    input_series:
      - {series: 'distlock_group_last_release_timestamp_seconds{job="locks",instance="a",group="nightly"}', values: '0x5 3600x173 stale _x5 0 3600x2 114000x5'}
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
      - {expr: *idle, eval_time: 31h, exp_samples: [{labels: '{group="nightly"}', value: 1}]}
      - {expr: *idle, eval_time: 32h, exp_samples: []}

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
        eval_time: 28h
        exp_samples: []
      - {expr: *failing, eval_time: 29h, exp_samples: [{labels: '{group="failing"}', value: 1}]}

  # The earlier alert is an input, because a rule cannot see its own state after an hour.
  - name: a failing job that no longer even runs is still failing
    interval: 1h
    input_series:
      - {series: 'distlock_group_last_success_timestamp_seconds{job="locks",instance="a",group="failing"}', values: '-200000x1 7000'}
      - {series: 'ALERTS{alertname="DistlockJobFails",alertstate="firing",job="locks",group="failing"}', values: '1x2'}
    promql_expr_test:
      - {expr: &still 'count(ALERTS{alertname="DistlockJobFails",severity="ticket"})', eval_time: 1h, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: *still, eval_time: 2h, exp_samples: []}
