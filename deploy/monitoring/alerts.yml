# Prometheus alert rules for a scrape job named "lakeport". Test them with `promtool test rules alerts_test.yml`.
# runbook_url leads to the page that the package installs. To link to your own copy, put its URL into the external label
# runbooks_page (global.external_labels in prometheus.yml).
# With scrapes every 15 s, an alert whose `for` is at most 20 s fires within a minute. Outages of sharing need that.
# A counter appears with its first event, which increase() does not see: hence the "unless ... offset" in some rules.
groups:
  - name: lakeport
    interval: 10s
    rules:
      - alert: LakeportNodeDown
        expr: up{job="lakeport"} == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.instance }} does not respond to scrapes"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportnodedown'

      - alert: LakeportNodeNotScraped
        expr: max by (job) (lakeport_cluster_nodes) > count by (job) (up)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has a node that Prometheus does not scrape, so its alerts cannot fire"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportnodenotscraped'

      - alert: LakeportClusterUnhealthy
        expr: lakeport_cluster_healthy == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "Some data cannot be read or written through {{ $labels.instance }}"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportclusterunhealthy'

      - alert: LakeportNoFailureMargin
        expr: min by (job) (lakeport_cluster_failures_tolerated{kind="drive"}) < 1 and max by (job) (lakeport_cluster_drives) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The next drive failure makes data unreadable"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportnofailuremargin'

      - alert: LakeportDriveFailed
        expr: lakeport_drive_state == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Drive {{ $labels.path }} of {{ $labels.instance }} has failed or is not mounted"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportdrivefailed'

      - alert: LakeportDeletedDataFillsDrives
        expr: >
          topk by (job) (1, sum by (job, holder) (lakeport_space_bytes{holder=~"streams|recovery_windows|published_versions|replication_backlog|rewrite_cache|garbage|uploads"}))
          > on (job) group_left max by (job) (lakeport_cluster_free_bytes) / 10
          and on (job) min by (job) (lakeport_drive_free_bytes / (lakeport_drive_free_bytes + lakeport_drive_used_bytes)) < 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A drive has less than 20 % free, and the largest holder of hidden bytes is {{ $labels.holder }}"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportdeleteddatafillsdrives'

      - alert: LakeportDriveNearlyFull
        expr: lakeport_drive_free_bytes / (lakeport_drive_free_bytes + lakeport_drive_used_bytes) < 0.1 or lakeport_drive_state == 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Drive {{ $labels.path }} of {{ $labels.instance }} has less than 10 % free"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportdrivenearlyfull'

      - alert: LakeportMetadataCopyLost
        expr: lakeport_kv_mirror_live_copies < lakeport_kv_mirror_needed_copies
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost a copy of its metadata"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportmetadatacopylost'

      - alert: LakeportObjectsLost
        expr: max by (job) (lakeport_heal_lost_groups) > 0
        labels: {severity: critical}
        annotations:
          summary: "Some objects have lost more shards than parity can rebuild"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportobjectslost'

      - alert: LakeportWritesRefused
        expr: increase(lakeport_object_write_quorum_lost_total[30m]) > 0 or (lakeport_object_write_quorum_lost_total > 0 unless lakeport_object_write_quorum_lost_total offset 30m)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has refused writes for lack of drives"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportwritesrefused'

      - alert: LakeportDrainStuck
        expr: max by (job) (lakeport_positions_stuck) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A drain cannot finish"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportdrainstuck'

      - alert: LakeportBackupFailed
        expr: max by (job) (lakeport_backup_failed) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The latest metadata backup has failed"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportbackupfailed'

      - alert: LakeportBackupOld
        expr: max by (job) (lakeport_backup_age_seconds) > 2 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The last metadata backup is more than two days old"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportbackupold'

      - alert: LakeportReplicationBehind
        expr: max by (job, replica) (lakeport_replication_lag_seconds) > 300 or max by (job, replica) (lakeport_replication_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.replica }} is more than five minutes behind, or unreachable"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportreplicationbehind'

      - alert: LakeportReplicaDiverged
        expr: max by (job, replica) (lakeport_replication_diverged) > 0 or max by (job) (lakeport_replication_standby_diverged) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A replica is stopped, because it has changes that its primary has lost"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportreplicadiverged'

      - alert: LakeportStandbyStale
        expr: max by (job) (lakeport_replication_standby_stale) > 0
        for: 20s
        labels: {severity: warning}
        annotations:
          summary: "A standby or fenced store refuses recipients"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportstandbystale'

      - alert: LakeportWebhookFailing
        expr: max by (job, webhook) (lakeport_webhook_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event target {{ $labels.webhook }} accepts no events"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportwebhookfailing'

      - alert: LakeportMasterKeyMissing
        expr: lakeport_kms_missing_keys > 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks a master key that encrypted objects need"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportmasterkeymissing'

      - alert: LakeportKmsUnavailable
        expr: lakeport_kms_available == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its KMS"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportkmsunavailable'

      - alert: LakeportAuditRecordsDropped
        expr: increase(lakeport_audit_dropped_total[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped audit records for the sink {{ $labels.sink }}"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportauditrecordsdropped'

      - alert: LakeportSharedTableClosed
        expr: max by (job, share) (lakeport_share_tables{state="closed"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Recipients of share {{ $labels.share }} are refused a table"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportsharedtableclosed'

      - alert: LakeportSharedTableStale
        expr: max by (job, share) (lakeport_share_tables{state="stale"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Recipients of share {{ $labels.share }} get an outdated table"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportsharedtablestale'

      - alert: LakeportMirrorBehind
        expr: max by (job) (lakeport_mirrored_tables{state=~"lagging|failing|stopped"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A mirrored table is failing, stopped or far behind its source
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportmirrorbehind'

      - alert: LakeportMirrorGone
        expr: max by (job) (lakeport_mirrored_tables{state="gone"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The process of a table mirror has exited or is silent
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportmirrorgone'

      - alert: LakeportShareFailing
        expr: >
          sum by (job, share, kind) (
            lakeport_share_requests_total{outcome="server_error"} unless lakeport_share_requests_total{outcome="server_error"} offset 1m
            or increase(lakeport_share_requests_total{outcome="server_error"}[1m])
          ) > 2 > sum by (job, share, kind) (
            lakeport_share_requests_total unless lakeport_share_requests_total offset 1m
            or increase(lakeport_share_requests_total[1m])
          ) / 4
        labels: {severity: critical}
        annotations:
          summary: "More than a quarter of the {{ $labels.kind }} requests to share {{ $labels.share }} fail"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportsharefailing'

      - alert: LakeportShareErrors
        expr: sum by (job, share) (rate(lakeport_share_requests_total{outcome="server_error"}[5m])) / sum by (job, share) (rate(lakeport_share_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the requests to share {{ $labels.share }} fail"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportshareerrors'

      - alert: LakeportShareSlow
        expr: histogram_quantile(0.95, sum by (job, share, le) (rate(lakeport_share_request_duration_seconds_bucket{kind="query"}[10m]))) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queries of share {{ $labels.share }} take more than 5 s at the 95th percentile"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportshareslow'

      - alert: LakeportTokensExpiring
        expr: max by (job) (lakeport_sharing_tokens_expiring) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "Tokens of recipients expire soon"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeporttokensexpiring'

      - alert: LakeportS3Errors
        expr: sum by (job) (rate(lakeport_s3_requests_total{code=~"50[0234]"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "S3 requests fail with server errors"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeports3errors'

      - alert: LakeportMetadataSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(lakeport_raft_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The metadata drives of {{ $labels.instance }} are slow"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportmetadataslow'

      - alert: LakeportOverloaded
        expr: sum by (job, instance) (rate(lakeport_admission_refused_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and refuses requests"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportoverloaded'

      - alert: LakeportNearLimit
        expr: process_open_fds{job="lakeport"} / process_max_fds > 0.8 or lakeport_http_connections / lakeport_http_connections_limit > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of connections or file descriptors"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportnearlimit'

      - alert: LakeportTableNearLimit
        expr: sum by (job) (lakeport_catalog_tables_near_limit) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: An Iceberg table has used half of a limit at which commits or reads fail
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeporttablenearlimit'

      - alert: LakeportCertificateExpiring
        expr: (lakeport_tls_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires within two weeks"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportcertificateexpiring'

      - alert: LakeportPublicCertificateExpiring
        expr: min without (instance) (lakeport_public_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate that recipients see expires within two weeks
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportpubliccertificateexpiring'

      - alert: LakeportPublicCertificateUnchecked
        expr: min without (instance) (lakeport_public_certificate_check_failed) == 1
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: No node can fetch the TLS certificate of the sharing endpoint
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportpubliccertificateunchecked'

      - alert: LakeportPublicListenerFull
        expr: lakeport_public_connections / lakeport_public_connections_limit > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The public listener of {{ $labels.instance }} is running out of connections"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportpubliclistenerfull'

      - alert: LakeportClockPaused
        expr: lakeport_clock_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is in doubt, so expiry and cleanup are paused"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportclockpaused'

      - alert: LakeportJobFailing
        expr: lakeport_background_job_healthy == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The background job {{ $labels.name }} of {{ $labels.instance }} does not complete its work"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportjobfailing'

      - alert: LakeportJobRestarted
        expr: increase(lakeport_background_job_restarts_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The background job {{ $labels.name }} of {{ $labels.instance }} crashed and was restarted"
          runbook_url: '{{ or $externalLabels.runbooks_page "file:///usr/share/doc/lakeport/docs/operations/runbooks.md" }}#lakeportjobrestarted'
