# The tests that span days. They are apart from alerts_test.yml, because a file has one evaluation interval.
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
