# Prometheus alert rules for Ordo; see docs/operating/monitoring.md.
#
# Scrape each cluster's nodes in one job, and give that job, the gateways' and the JMS bridges' a name that begins with
# "ordo". The links lead to the manual that the Debian package installs. `ordo status` names the interfaces behind an alert.
# The delays assume that Prometheus scrapes and evaluates every 15 s.

groups:
  - name: ordo-cluster
    rules:
      - alert: OrdoNoLeader
        expr: sum by (job) (ordo_raft_is_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has no leader, and accepts and delivers nothing."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#no-leader

      - alert: OrdoProcessDown
        expr: up{job=~"ordo.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-node-is-down

      - alert: OrdoNodeCutOff
        expr: ordo_raft_leader == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#no-leader

      - alert: OrdoFrequentElections
        expr: max by (job) (changes(ordo_raft_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "The cluster held {{ $value }} elections in 15 minutes."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#no-leader

      - alert: OrdoCommitsStalled
        expr: ordo_raft_commit_wait_seconds > 15
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The leader at {{ $labels.instance }} has committed nothing for {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#nothing-is-committed

      - alert: OrdoLogSyncsSlow
        expr: >-
          ordo_log_sync_wait_seconds > 5
          or rate(ordo_log_sync_seconds_sum[5m]) / rate(ordo_log_sync_seconds_count[5m]) > 0.25
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-disk-hangs

      - alert: OrdoToleratesFewerFailures
        expr: ordo_tolerated_failures < ordo_tolerated_failures_expected
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster tolerates only {{ $value }} more failures. `ordo status` says why."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#too-few-voters

      - alert: OrdoElectionsAtRisk
        expr: ordo_raft_elections_at_risk == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk or the links of {{ $labels.instance }} are so slow that an election may fail."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#elections-are-at-risk

      - alert: OrdoFileDamaged
        expr: ordo_storage_damaged == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a damaged file."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-file-is-damaged

      - alert: OrdoErasureOverdue
        expr: ordo_erasure_overdue == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps dropped contents for longer than storage.erase_within_ms."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#erasure-is-overdue

      - alert: OrdoTokenExpiring
        expr: ordo_tokens_expiring > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A token that is in use on {{ $labels.instance }} expires soon or has expired."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-token-expires

      - alert: OrdoIdentityProviderUnavailable
        expr: ordo_identity_provider_unavailable == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot get the identity provider's keys."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#the-identity-provider-is-unavailable

      - alert: OrdoNodeBehind
        expr: ordo_raft_applied_index < on (job) group_left max by (job) (ordo_raft_applied_index offset 5m)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than 5 minutes behind."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-node-is-down

      - alert: OrdoDiskLow
        expr: ordo_disk_free_bytes < 2 * ordo_disk_free_bytes_min
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#disk-is-full

      # A rate alone stays above 0 for its whole range after one refusal. `changes` counts the scrapes that found new
      # refusals instead: eight are two minutes of them. The rate ends the alert once they stop.
      - alert: OrdoNodeFull
        expr: >-
          sum by (job) (rate(ordo_refusals_total{reason="NODE_FULL"}[2m])) > 0
          and max by (job) (changes(ordo_refusals_total{reason="NODE_FULL"}[10m])) >= 8
        labels: { severity: critical }
        annotations:
          summary: "Messages are refused because nodes lack disk space or memory."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#ingest-is-refused

      - alert: OrdoReplicasDiffer
        expr: max by (job) (ordo_state_differences) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The state of a replica is damaged."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#replicas-differ

      - alert: OrdoClientsCutOff
        expr: max by (job) (ordo_clients_cut_off) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Some clients reach a follower, but not the leader."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#clients-cannot-reach-the-leader

      - alert: OrdoGatewayWarns
        expr: max by (job) (ordo_gateway_warnings) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A gateway refuses a sender, or a certificate of a gateway or its partner expires."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-gateway-refuses-a-sender

      - alert: OrdoSettingsDiffer
        expr: max by (job) (ordo_settings_differing) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The nodes differ in settings that must agree."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#settings-differ

      - alert: OrdoFeatureLevelHeldBack
        expr: max by (job) (ordo_feature_level_held_back) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The feature level is held back, so the cluster lacks the fixes of the version that it runs."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#the-feature-level-is-held-back

      - alert: OrdoNodeWouldNotRestart
        expr: ordo_configuration_unusable == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} would not come back after a restart."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-node-would-not-restart

      - alert: OrdoClocksDiffer
        expr: max by (job) (ordo_clock_difference_seconds) > 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The nodes' clocks differ by {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#clocks-differ

      - alert: OrdoIncarnationsDiffer
        expr: max by (job) (ordo_incarnation) != min by (job) (ordo_incarnation)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A node from before a restore is running."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#after-a-restore

      - alert: OrdoArchiveBehind
        expr: max by (job) (ordo_archive_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A restore would lose the last {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoArchiveGap
        expr: max by (job) (ordo_archive_gap_entries) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The archive has a gap. Nothing after it can be restored until the next backup."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoBackupsFail
        expr: >-
          max by (job) (ordo_backup_failing) == 1 or max by (job) (ordo_archive_failing) == 1
          or max by (job) (ordo_backup_check_failing) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Backups or the archive fail."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoBackupNotRestorable
        expr: max by (job) (ordo_backup_unrestorable) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The backup repository is damaged, or no check confirms that it can be restored."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoBackupWasDamaged
        expr: sum by (job) (increase(ordo_backup_damage_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The backup repository lost something in the last hour. Earlier points may not be restorable."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoBackupRetentionUnmet
        expr: max by (job) (ordo_backup_retention_unmet) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backups do not reach back as far as backup.keep_for_ms promises."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoBackupHasOtherKey
        expr: max by (job) (ordo_backup_other_key) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No configured key opens the newest backup."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

      - alert: OrdoNodesReverted
        expr: max by (job) (ordo_backup_history_forked) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The nodes were reverted or cloned, and sequences may have been used twice."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#the-nodes-were-reverted-or-cloned

      - alert: OrdoClusterSuperseded
        expr: max by (job) (ordo_superseded) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Nodes of a superseded cluster are running, and refuse all clients."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#the-cluster-is-superseded

      - alert: OrdoHistoryConflict
        expr: max by (job) (ordo_history_conflict) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The nodes have two histories, so acknowledged messages may be missing."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#nodes-have-two-histories

      - alert: OrdoBackupOld
        expr: min by (job) (ordo_backup_age_seconds) > 36 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup is {{ $value | humanizeDuration }} old."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#backups-fail

  - name: ordo-interfaces
    rules:
      - alert: OrdoQuarantine
        expr: max by (job, kind) (ordo_problem_interfaces{kind="quarantined"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Quarantined interfaces: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#quarantine

      # The leader reports this only after many messages have failed, so the rule waits for just one more scrape.
      - alert: OrdoDependencyFailing
        expr: max by (job, kind) (ordo_problem_interfaces{kind="dependency_failing"}) > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "Interfaces whose messages fail at a broken stage or receiver: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-dependency-is-failing

      - alert: OrdoDependencyHangs
        expr: max by (job, kind) (ordo_problem_interfaces{kind="dependency_hangs"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that wait for a stage or receiver that answers nothing: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-stage-or-receiver-hangs

      - alert: OrdoMessageKeepsFailing
        expr: max by (job, kind) (ordo_problem_interfaces{kind="message_keeps_failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces with a message that keeps failing, and blocks nothing: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-message-keeps-failing

      - alert: OrdoMessageBlocksOthers
        expr: max by (job, kind) (ordo_problem_interfaces{kind="message_blocks_others"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that wait behind a message that keeps failing: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-message-keeps-failing

      - alert: OrdoFailedInOutage
        expr: max by (job, kind) (ordo_problem_interfaces{kind="failed_in_outage"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces with messages that failed during an outage, and have not been sent again: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-dependency-is-failing

      - alert: OrdoFailureBurst
        expr: max by (job, kind) (ordo_problem_interfaces{kind="failure_burst"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces whose messages wait for a circuit breaker that one interface has opened: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#one-interface-fails-many-messages

      - alert: OrdoManyRejections
        expr: max by (job, kind) (ordo_problem_interfaces{kind="many_rejections"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces with final rejections that have to be sent again or dismissed: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#many-messages-were-rejected

      - alert: OrdoReceiverUnreachable
        expr: max by (job, kind) (ordo_problem_interfaces{kind="destination_unreachable"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that wait for an unreachable receiver: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-receiver-is-unreachable

      - alert: OrdoMessageSuspendsDestination
        expr: max by (job, kind) (ordo_problem_interfaces{kind="message_suspends_destination"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that wait behind one message, while their receiver accepts others: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-receiver-is-unreachable

      - alert: OrdoReceiversDiffer
        expr: max by (job, kind) (ordo_problem_interfaces{kind="receivers_differ"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces whose messages can go to either of two receivers: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-destination-has-two-receivers

      - alert: OrdoStageSuspended
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"stage_suspended|message_suspends_stage"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that wait in a suspended stage: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-stage-is-suspended

      - alert: OrdoClientMissing
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"no_workers|no_consumer"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces with messages and nobody to take them ({{ $labels.kind }}): {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#no-worker-or-consumer-is-connected

      - alert: OrdoBridgeDown
        expr: max by (job, kind) (ordo_problem_interfaces{kind="bridge_down"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "JMS routes whose lock no bridge holds: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-bridge-is-down

      - alert: OrdoHeld
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"head_held|destination_held"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that are stopped until an operator decides ({{ $labels.kind }}): {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#messages-wait-for-an-operator

      - alert: OrdoKeysOrOrdersHeld
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"keys_held|orders_expired"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces with messages that wait for an operator ({{ $labels.kind }}): {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#messages-wait-for-an-operator

      # A site with invalid orders may always have held keys, so the rule above would not show that a release fails some.
      - alert: OrdoKeysHeldAfterFailures
        expr: max by (job) (ordo_key_holds{cause="failed"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Keys that are held because a message failed without being rejected: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#messages-wait-for-an-operator

      - alert: OrdoHeldSinceRestore
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"restore_hold|receiver_ahead"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that are held since a restore ({{ $labels.kind }}): {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#after-a-restore

      - alert: OrdoOperatorHoldForgotten
        expr: max by (job) (ordo_operator_hold_oldest_seconds) > 24 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A destination has been on an operator's hold for {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#operator-hold

      - alert: OrdoInterfaceFull
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"window_full|backlog_full|dead_letter_cap"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that have reached a limit ({{ $labels.kind }}): {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#ingest-is-refused

      - alert: OrdoSenderRefused
        expr: max by (job, kind) (ordo_problem_interfaces{kind="sender_refused",severity!="warning"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces that are paused, draining or short of capacity, and refuse a sender: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#ingest-is-refused

      - alert: OrdoMessageTooLarge
        expr: max by (job, kind) (ordo_problem_interfaces{kind="sender_refused",severity="warning"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces for which a gateway has refused a message for its size within the last hour: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#ingest-is-refused

      - alert: OrdoMessagesLate
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"head_stuck|delivery_stuck|destination_retrying"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces whose messages make no progress ({{ $labels.kind }}): {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#messages-are-late

      - alert: OrdoDependencySlow
        expr: max by (job, kind) (ordo_problem_interfaces{kind="messages_late"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces whose messages are late at a slow stage or receiver: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#messages-are-late

      - alert: OrdoDeadLetters
        expr: max by (job, kind) (ordo_problem_interfaces{kind="dead_letters"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces with dead letters: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#dead-letters

      - alert: OrdoRejectedAfterDelivery
        expr: max by (job, kind) (ordo_problem_interfaces{kind="rejected_late"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces with messages that a receiver rejected after their delivery: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-message-was-rejected-after-its-delivery

      - alert: OrdoRejectionUnmatched
        expr: max by (job, kind) (ordo_problem_interfaces{kind="rejection_unmatched"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces whose receiver sent rejections that match no message: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-rejection-matches-no-message

      - alert: OrdoRepairDiffers
        expr: max by (job, kind) (ordo_problem_interfaces{kind="repair_differs"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces on which a repair differs from its preview: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-repair-is-open

      - alert: OrdoRepairOpen
        expr: max by (job, kind) (ordo_problem_interfaces{kind=~"repair_unfinished|repair_unchecked"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces whose repair is unfinished or unchecked: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-repair-is-open

      - alert: OrdoReceiverBehind
        expr: max by (job, kind) (ordo_problem_interfaces{kind="receiver_behind"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Interfaces whose receiver has lost messages that it had acknowledged: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-receiver-is-behind

      - alert: OrdoReplyOverdue
        expr: max by (job, kind) (ordo_problem_interfaces{kind="reply_overdue"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces with committed messages whose application replies are overdue: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-reply-is-overdue

      - alert: OrdoInterfaceSilent
        expr: max by (job, kind) (ordo_problem_interfaces{kind="silent"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Interfaces that have had no message for longer than expected: {{ $value }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#an-interface-is-silent

  - name: ordo-security
    rules:
      - alert: OrdoCertificateExpires
        expr: ordo_tls_certificate_expiry_days < 30 or ordo_gateway_tls_certificate_expiry_days < 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanize }} days."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-certificate-expires

      - alert: OrdoAuthorityExpires
        expr: ordo_tls_ca_expiry_days < 30 or ordo_gateway_tls_ca_expiry_days < 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A CA that {{ $labels.instance }} trusts expires in {{ $value | humanize }} days."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-certificate-expires

      - alert: OrdoTlsFilesUnusable
        expr: ordo_tls_reload_failed == 1 or ordo_gateway_tls_reload_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its new TLS files, and would not start with them."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-certificate-expires

      - alert: OrdoHandshakesFail
        expr: rate(ordo_tls_handshake_failures_total[5m]) > 0 or rate(ordo_gateway_tls_handshake_failures_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "TLS handshakes keep failing at {{ $labels.instance }} ({{ $labels.cause }})."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-tls-handshake-fails

      - alert: OrdoRequestsDenied
        expr: sum by (job) (rate(ordo_access_denied_total[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Requests keep being denied."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-request-is-denied

  - name: ordo-gateway
    rules:
      - alert: OrdoGatewayCutOff
        expr: ordo_gateway_cluster_reached == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The gateway at {{ $labels.instance }} reaches no leader."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#no-leader

      - alert: OrdoGatewayDenied
        expr: ordo_gateway_credentials_refused == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster refuses the credentials of the gateway at {{ $labels.instance }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-request-is-denied

      - alert: OrdoGatewayRefusesMessages
        expr: sum by (job, instance) (rate(ordo_gateway_all_refusals_total[5m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The gateway at {{ $labels.instance }} refuses messages."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-message-does-not-arrive

      - alert: OrdoReceiverDoesNotAnswer
        expr: sum by (job, instance) (rate(ordo_gateway_all_repeats_total[15m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The gateway at {{ $labels.instance }} sends messages again that got no answer. Receivers may see duplicates."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-receiver-is-unreachable

  - name: ordo-jms-bridge
    rules:
      - alert: OrdoBridgeRouteInactive
        expr: sum by (job, route) (ordo_bridge_active) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No bridge runs the route {{ $labels.route }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-bridge-is-down

      - alert: OrdoBridgeForwardingBlocked
        expr: ordo_bridge_forwarding_blocked == 1 and ordo_bridge_active == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Route {{ $labels.route }} at {{ $labels.instance }} holds up the old system's messages."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-bridges-route-waits

      - alert: OrdoBridgeRouteWaits
        expr: ordo_bridge_waiting_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "Route {{ $labels.route }} at {{ $labels.instance }} has waited for {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-bridges-route-waits

      - alert: OrdoBridgeRouteKeepsFailing
        expr: increase(ordo_bridge_failures_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Route {{ $labels.route }} at {{ $labels.instance }} keeps failing and starting over."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#a-bridges-route-waits

      - alert: OrdoBridgeRefusesMessages
        expr: increase(ordo_bridge_refusals_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Route {{ $labels.route }} at {{ $labels.instance }} has moved messages to its error queue."
          runbook_url: file:///usr/share/doc/ordo/docs/operating/troubleshooting.md#messages-are-on-a-bridges-error-queue
