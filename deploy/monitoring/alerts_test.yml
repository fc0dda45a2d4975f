# Each alert is silent while all is well, and fires after a fault in the fifth minute.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="lakeport",instance="n1"}', values: 1x4 0x200}
    alert_rule_test:
      - {alertname: LakeportNodeDown, eval_time: 4m}
      - alertname: LakeportNodeDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: lakeport, instance: n1, severity: critical}
            exp_annotations:
              summary: Node n1 does not respond to scrapes
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportnodedown

  - interval: 1m
    input_series:
      - {series: 'lakeport_cluster_healthy{instance="n1"}', values: 1x4 0x200}
    alert_rule_test:
      - {alertname: LakeportClusterUnhealthy, eval_time: 4m}
      - alertname: LakeportClusterUnhealthy
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: critical}
            exp_annotations:
              summary: Some data cannot be read or written through n1
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportclusterunhealthy

  - interval: 1m
    input_series:
      - {series: 'lakeport_cluster_failures_tolerated{kind="drive",instance="n1"}', values: 2x4 0x200}
      - {series: 'lakeport_cluster_drives{instance="n1"}', values: 4x205}
      - {series: 'lakeport_cluster_failures_tolerated{kind="drive",job="one-drive"}', values: 0x205}
      - {series: 'lakeport_cluster_drives{job="one-drive"}', values: 1x205}
    alert_rule_test:
      - {alertname: LakeportNoFailureMargin, eval_time: 4m}
      - alertname: LakeportNoFailureMargin
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The next drive failure makes data unreadable
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportnofailuremargin

  - interval: 1m
    input_series:
      - {series: 'lakeport_drive_state{instance="n1",drive="d",path="/mnt/d"}', values: 1x4 0x200}
    alert_rule_test:
      - {alertname: LakeportDriveFailed, eval_time: 4m}
      - alertname: LakeportDriveFailed
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, drive: d, path: /mnt/d, severity: warning}
            exp_annotations:
              summary: Drive /mnt/d of n1 has failed or is not mounted
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportdrivefailed

  - interval: 1m
    input_series:
      - {series: 'lakeport_drive_free_bytes{instance="n1",drive="d",path="/mnt/d"}', values: 50x4 5x200}
      - {series: 'lakeport_drive_used_bytes{instance="n1",drive="d",path="/mnt/d"}', values: 50x4 95x200}
    alert_rule_test:
      - {alertname: LakeportDriveNearlyFull, eval_time: 4m}
      - alertname: LakeportDriveNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, drive: d, path: /mnt/d, severity: warning}
            exp_annotations:
              summary: Drive /mnt/d of n1 has less than 10 % free
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportdrivenearlyfull

  - interval: 1m
    input_series:
      - {series: 'lakeport_kv_mirror_live_copies{instance="n1"}', values: 3x4 2x200}
      - {series: 'lakeport_kv_mirror_needed_copies{instance="n1"}', values: 3x205}
    alert_rule_test:
      - {alertname: LakeportMetadataCopyLost, eval_time: 4m}
      - alertname: LakeportMetadataCopyLost
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: n1 has lost a copy of its metadata
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportmetadatacopylost

  - interval: 1m
    input_series:
      - {series: 'lakeport_heal_lost_groups{instance="n1"}', values: 0x4 1x200}
    alert_rule_test:
      - {alertname: LakeportObjectsLost, eval_time: 4m}
      - alertname: LakeportObjectsLost
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Some objects have lost more shards than parity can rebuild
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportobjectslost

  - interval: 1m
    input_series:
      - {series: 'lakeport_object_write_quorum_lost_total{instance="n1"}', values: _x5 1+1x200}
    alert_rule_test:
      - {alertname: LakeportWritesRefused, eval_time: 4m}
      - alertname: LakeportWritesRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: critical}
            exp_annotations:
              summary: n1 has refused writes for lack of drives
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportwritesrefused

  - interval: 1m
    input_series:
      - {series: 'lakeport_positions_stuck{instance="n1"}', values: 0x4 3x200}
    alert_rule_test:
      - {alertname: LakeportDrainStuck, eval_time: 4m}
      - alertname: LakeportDrainStuck
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A drain cannot finish
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportdrainstuck

  - interval: 1m
    input_series:
      - {series: 'lakeport_backup_age_seconds{instance="n1"}', values: 0x4 200000x200}
    alert_rule_test:
      - {alertname: LakeportBackupOld, eval_time: 4m}
      - alertname: LakeportBackupOld
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The last metadata backup is more than two days old
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportbackupold

  - interval: 1m
    input_series:
      - {series: 'lakeport_kms_missing_keys{instance="n1"}', values: 0x4 1x60}
      - {series: 'lakeport_kms_available{instance="n1"}', values: 1x4 0x60}
    alert_rule_test:
      - {alertname: LakeportMasterKeyMissing, eval_time: 4m}
      - alertname: LakeportMasterKeyMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 lacks a master key that encrypted objects need
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportmasterkeymissing
      - {alertname: LakeportKmsUnavailable, eval_time: 4m}
      - alertname: LakeportKmsUnavailable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations:
              summary: n1 cannot use its KMS
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportkmsunavailable

  - interval: 1m
    input_series:
      - {series: 'lakeport_audit_dropped_total{instance="n1",sink="webhook"}', values: 0x4 1+1x200}
    alert_rule_test:
      - {alertname: LakeportAuditRecordsDropped, eval_time: 4m}
      - alertname: LakeportAuditRecordsDropped
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, sink: webhook, severity: warning}
            exp_annotations:
              summary: n1 has dropped audit records for the sink webhook
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportauditrecordsdropped

  - interval: 1m
    input_series:
      - {series: 'lakeport_share_requests_total{share="s",outcome="server_error"}', values: 0x4 1+10x200}
      - {series: 'lakeport_share_requests_total{share="s",outcome="success"}', values: 0+100x205}
    alert_rule_test:
      - {alertname: LakeportShareErrors, eval_time: 4m}
      - alertname: LakeportShareErrors
        eval_time: 30m
        exp_alerts:
          - exp_labels: {share: s, severity: critical}
            exp_annotations:
              summary: More than 1 % of the requests to share s fail
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportshareerrors

  - interval: 1m
    input_series:
      - {series: 'lakeport_share_request_duration_seconds_bucket{share="s",kind="query",le="5"}', values: 0+1x4 4x200}
      - {series: 'lakeport_share_request_duration_seconds_bucket{share="s",kind="query",le="10"}', values: 0+1x205}
      - {series: 'lakeport_share_request_duration_seconds_bucket{share="s",kind="query",le="+Inf"}', values: 0+1x205}
    alert_rule_test:
      - {alertname: LakeportShareSlow, eval_time: 4m}
      - alertname: LakeportShareSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {share: s, severity: warning}
            exp_annotations:
              summary: Queries of share s take more than 5 s at the 95th percentile
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportshareslow

  - interval: 1m
    input_series:
      - {series: 'lakeport_sharing_tokens_expiring{instance="n1"}', values: 0x4 1x200}
    alert_rule_test:
      - {alertname: LakeportTokensExpiring, eval_time: 4m}
      - alertname: LakeportTokensExpiring
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: info}
            exp_annotations:
              summary: Tokens of recipients expire soon
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeporttokensexpiring

  - interval: 1m
    input_series:
      - {series: 'lakeport_s3_requests_total{code="503"}', values: 0x4 1+1x200}
      - {series: 'lakeport_s3_requests_total{code="501"}', values: 0+1x205}
    alert_rule_test:
      - {alertname: LakeportS3Errors, eval_time: 4m}
      - alertname: LakeportS3Errors
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: S3 requests fail with server errors
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeports3errors

  - interval: 1m
    input_series:
      - {series: 'lakeport_raft_fsync_duration_seconds_bucket{instance="n1",le="0.1"}', values: 0+1x4 4x200}
      - {series: 'lakeport_raft_fsync_duration_seconds_bucket{instance="n1",le="1"}', values: 0+1x205}
      - {series: 'lakeport_raft_fsync_duration_seconds_bucket{instance="n1",le="+Inf"}', values: 0+1x205}
    alert_rule_test:
      - {alertname: LakeportMetadataSlow, eval_time: 4m}
      - alertname: LakeportMetadataSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: The metadata drives of n1 are slow
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportmetadataslow

  - interval: 1m
    input_series:
      - {series: 'lakeport_admission_refused_total{instance="n1"}', values: 0x4 1+1x200}
      - {series: 'lakeport_admission_refused_total{instance="one-burst"}', values: 0x26 500x178}
    alert_rule_test:
      - {alertname: LakeportOverloaded, eval_time: 4m}
      - alertname: LakeportOverloaded
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is overloaded and refuses requests
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportoverloaded

  - interval: 1m
    input_series:
      - {series: 'lakeport_http_connections{instance="n1"}', values: 1x4 90x200}
      - {series: 'lakeport_http_connections_limit{instance="n1"}', values: 100x205}
    alert_rule_test:
      - {alertname: LakeportNearLimit, eval_time: 4m}
      - alertname: LakeportNearLimit
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is running out of connections or file descriptors
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportnearlimit

  - interval: 1m
    input_series:
      - {series: 'lakeport_tls_certificate_expiry_timestamp_seconds{instance="n1"}', values: 0x4 86400x200}
    alert_rule_test:
      - {alertname: LakeportCertificateExpiring, eval_time: 4m}
      - alertname: LakeportCertificateExpiring
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: The TLS certificate of n1 expires within two weeks
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportcertificateexpiring

  - interval: 1m
    input_series:
      - {series: 'lakeport_clock_paused{instance="n1"}', values: 0x4 1x200}
      - {series: 'lakeport_clock_paused{instance="n2"}', values: 0x12 1x3 0x200}
    alert_rule_test:
      - {alertname: LakeportClockPaused, eval_time: 4m}
      - alertname: LakeportClockPaused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: The clock of n1 is in doubt, so expiry and cleanup are paused
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportclockpaused

  - interval: 1m
    input_series:
      - {series: 'lakeport_background_job_healthy{instance="n1",name="backups"}', values: 1x4 0x200}
      - {series: 'lakeport_background_job_healthy{instance="n1",name="scrub"}', values: 1x24 0x3 1x200}
    alert_rule_test:
      - {alertname: LakeportJobFailing, eval_time: 4m}
      - alertname: LakeportJobFailing
        eval_time: 28m
        exp_alerts:
          - exp_labels: {instance: n1, name: backups, severity: warning}
            exp_annotations:
              summary: The background job backups of n1 does not complete its work
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportjobfailing

  - interval: 1m
    input_series:
      - {series: 'lakeport_background_job_restarts_total{instance="n1",name="backups"}', values: 0x4 1x200}
    alert_rule_test:
      - {alertname: LakeportJobRestarted, eval_time: 4m}
      - alertname: LakeportJobRestarted
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, name: backups, severity: warning}
            exp_annotations:
              summary: The background job backups of n1 crashed and was restarted
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportjobrestarted
      - {alertname: LakeportJobRestarted, eval_time: 2h}

  - interval: 1m
    input_series:
      - {series: 'lakeport_replication_lag_seconds{replica="a"}', values: 0x4 400x30}
    alert_rule_test:
      - {alertname: LakeportReplicationBehind, eval_time: 4m}
      - alertname: LakeportReplicationBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {replica: a, severity: warning}
            exp_annotations:
              summary: Replica a is more than five minutes behind, or unreachable
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportreplicationbehind

  - interval: 1m
    input_series:
      - {series: 'lakeport_replication_diverged{replica="a"}', values: 0x4 1x30}
    alert_rule_test:
      - {alertname: LakeportReplicaDiverged, eval_time: 4m}
      - alertname: LakeportReplicaDiverged
        eval_time: 15m
        exp_alerts:
          - exp_labels: {replica: a, severity: critical}
            exp_annotations:
              summary: A replica is stopped, because it has changes that its primary has lost
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportreplicadiverged

  - interval: 1m
    input_series:
      - {series: 'lakeport_replication_standby_stale', values: 0x4 1x30}
    alert_rule_test:
      - {alertname: LakeportStandbyStale, eval_time: 4m}
      - alertname: LakeportStandbyStale
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A standby or fenced store refuses recipients
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportstandbystale

  - interval: 1m
    input_series:
      - {series: 'lakeport_webhook_failing{webhook="a"}', values: 0x4 1x30}
    alert_rule_test:
      - {alertname: LakeportWebhookFailing, eval_time: 4m}
      - alertname: LakeportWebhookFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {webhook: a, severity: warning}
            exp_annotations:
              summary: The event target a accepts no events
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportwebhookfailing

  - interval: 1m
    input_series:
      - {series: 'lakeport_catalog_tables_near_limit{instance="n1"}', values: 0x4 2x60}
      - {series: 'lakeport_catalog_tables_near_limit{instance="n2"}', values: 0x64}
    alert_rule_test:
      - {alertname: LakeportTableNearLimit, eval_time: 10m}
      - alertname: LakeportTableNearLimit
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: An Iceberg table has used half of a limit at which commits or reads fail
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeporttablenearlimit

  - interval: 1m
    input_series:
      - {series: 'lakeport_public_certificate_expiry_timestamp_seconds{instance="n1"}', values: 0x4 86400x200}
    alert_rule_test:
      - {alertname: LakeportPublicCertificateExpiring, eval_time: 4m}
      - alertname: LakeportPublicCertificateExpiring
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The TLS certificate that recipients see expires within two weeks
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportpubliccertificateexpiring

  - interval: 1m
    input_series:
      - {series: 'lakeport_public_certificate_check_failed{instance="n1"}', values: 0x4 1x200}
    alert_rule_test:
      - {alertname: LakeportPublicCertificateUnchecked, eval_time: 4m}
      - alertname: LakeportPublicCertificateUnchecked
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No node can fetch the TLS certificate of the sharing endpoint
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportpubliccertificateunchecked

  - interval: 1m
    input_series:
      - {series: 'lakeport_public_connections{instance="n1"}', values: 1x4 90x200}
      - {series: 'lakeport_public_connections_limit{instance="n1"}', values: 100x205}
    alert_rule_test:
      - {alertname: LakeportPublicListenerFull, eval_time: 4m}
      - alertname: LakeportPublicListenerFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: The public listener of n1 is running out of connections
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportpubliclistenerfull

  - interval: 1m
    input_series:
      - {series: 'lakeport_drive_free_bytes{job="l",instance="n1",drive="d"}', values: 50x10 15x200}
      - {series: 'lakeport_drive_used_bytes{job="l",instance="n1",drive="d"}', values: 50x10 85x200}
      - {series: 'lakeport_cluster_free_bytes{job="l",instance="n1"}', values: 50x10 15x200}
      - {series: 'lakeport_space_bytes{job="l",instance="n1",holder="objects"}', values: 50x210}
      - {series: 'lakeport_space_bytes{job="l",instance="n1",holder="streams"}', values: 30x210}
      - {series: 'lakeport_space_bytes{job="l",instance="n1",holder="garbage"}', values: 5x210}
    alert_rule_test:
      - {alertname: LakeportDeletedDataFillsDrives, eval_time: 10m}
      - alertname: LakeportDeletedDataFillsDrives
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: l, holder: streams, severity: warning}
            exp_annotations:
              summary: A drive has less than 20 % free, and the largest holder of hidden bytes is streams
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportdeleteddatafillsdrives

  - interval: 1m
    input_series:
      - {series: 'up{job="l",instance="n1"}', values: 1x205}
      - {series: 'lakeport_cluster_nodes{job="l",instance="n1"}', values: 1x4 2x200}
    alert_rule_test:
      - {alertname: LakeportNodeNotScraped, eval_time: 4m}
      - alertname: LakeportNodeNotScraped
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: l, severity: warning}
            exp_annotations:
              summary: The cluster has a node that Prometheus does not scrape, so its alerts cannot fire
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportnodenotscraped

  - interval: 1m
    input_series:
      - {series: 'lakeport_backup_failed{instance="n1"}', values: 0x4 1x200}
    alert_rule_test:
      - {alertname: LakeportBackupFailed, eval_time: 4m}
      - alertname: LakeportBackupFailed
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The latest metadata backup has failed
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportbackupfailed

  - interval: 1m
    input_series:
      - {series: 'lakeport_share_tables{instance="n1",share="s",state="closed"}', values: _x5 1x200}
    alert_rule_test:
      - {alertname: LakeportSharedTableClosed, eval_time: 4m}
      - alertname: LakeportSharedTableClosed
        eval_time: 5m
        exp_alerts:
          - exp_labels: {share: s, severity: critical}
            exp_annotations:
              summary: Recipients of share s are refused a table
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportsharedtableclosed

  - interval: 1m
    input_series:
      - {series: 'lakeport_share_tables{instance="n1",share="s",state="stale"}', values: _x5 1x200}
    alert_rule_test:
      - {alertname: LakeportSharedTableStale, eval_time: 4m}
      - alertname: LakeportSharedTableStale
        eval_time: 30m
        exp_alerts:
          - exp_labels: {share: s, severity: warning}
            exp_annotations:
              summary: Recipients of share s get an outdated table
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportsharedtablestale

  - interval: 1m
    input_series:
      - {series: 'lakeport_mirrored_tables{instance="n1",state="failing"}', values: 0x4 1x2 0x20}
      - {series: 'lakeport_mirrored_tables{instance="n1",state="stopped"}', values: 0x7 1x7 0x12}
      - {series: 'lakeport_mirrored_tables{instance="n1",state="retrying"}', values: 1x28}
      - {series: 'lakeport_mirrored_tables{instance="n1",state="idle"}', values: 1x28}
    alert_rule_test:
      - {alertname: LakeportMirrorBehind, eval_time: 9m}
      - alertname: LakeportMirrorBehind
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A mirrored table is failing, stopped or far behind its source
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportmirrorbehind
      - {alertname: LakeportMirrorBehind, eval_time: 17m}
      - {alertname: LakeportMirrorGone, eval_time: 28m}

  - interval: 1m
    input_series:
      - {series: 'lakeport_mirrored_tables{instance="n1",state="gone"}', values: 0x4 3x20}
      - {series: 'lakeport_mirrored_tables{instance="n2",state="gone"}', values: 0x4 3x20}
    alert_rule_test:
      - {alertname: LakeportMirrorGone, eval_time: 9m}
      - alertname: LakeportMirrorGone
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The process of a table mirror has exited or is silent
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportmirrorgone

  - interval: 1m
    input_series:
      - {series: 'lakeport_share_requests_total{share="s",kind="query",outcome="server_error"}', values: _x5 3x200}
      - {series: 'lakeport_share_requests_total{share="s",kind="query",outcome="success"}', values: 7x205}
      - {series: 'lakeport_share_requests_total{share="busy",kind="query",outcome="server_error"}', values: 0+3x205}
      - {series: 'lakeport_share_requests_total{share="busy",kind="query",outcome="success"}', values: 0+100x205}
      - {series: 'lakeport_share_requests_total{share="once",kind="query",outcome="server_error"}', values: _x5 1x200}
    alert_rule_test:
      - {alertname: LakeportShareFailing, eval_time: 4m}
      - alertname: LakeportShareFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {share: s, kind: query, severity: critical}
            exp_annotations:
              summary: More than a quarter of the query requests to share s fail
              runbook_url: file:///usr/share/doc/lakeport/docs/operations/runbooks.md#lakeportsharefailing
      - {alertname: LakeportShareFailing, eval_time: 7m}
