// The alert rules, evaluated by promtool on made-up series.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import { ROOT, Workspace } from "./support/processes.js";

const read = (path) => readFileSync(join(ROOT, path), "utf8");
const RULES = "cluster/monitoring/alerts.yml";

const kind = (name) => [`ordo_problem_interfaces{kind="${name}"}`, "0x30", "500x30"];
const counter = (series) => [series, "7x30", "0+5x30"];
const once = (series, minutesAgo) => [series, "7x30", `0x${29 - minutesAgo} 1x${minutesAgo}`];
const flag = (series) => [series, "0x30", "1x30"];
const days = (series) => [series, "90x30", "29x30"];

/** For each alert: a series, its values in a healthy cluster, and values for which only this alert fires. */
const CASES = {
  OrdoNoLeader: [["ordo_raft_is_leader", "1x30", "0x30"]],
  OrdoProcessDown: [["up", "1x30", "0x30"]],
  OrdoNodeCutOff: [["ordo_raft_leader", "2x30", "0x30"]],
  OrdoFrequentElections: [["ordo_raft_term", "3x20 4x10", "3+1x30"]],
  OrdoCommitsStalled: [["ordo_raft_commit_wait_seconds", "0.5x30", "60x30"]],
  OrdoLogSyncsSlow: [
    ["ordo_log_sync_wait_seconds", "0.5x30", "60x30"],
    ["ordo_log_sync_seconds_sum", "0+1x30", "0+30x30"],
  ],
  OrdoToleratesFewerFailures: [["ordo_tolerated_failures", "1x30", "0x30"]],
  OrdoElectionsAtRisk: [flag("ordo_raft_elections_at_risk")],
  OrdoFileDamaged: [flag("ordo_storage_damaged")],
  OrdoErasureOverdue: [flag("ordo_erasure_overdue")],
  OrdoTokenExpiring: [flag("ordo_tokens_expiring")],
  OrdoIdentityProviderUnavailable: [flag("ordo_identity_provider_unavailable")],
  OrdoNodeBehind: [['ordo_raft_applied_index{instance="b"}', "0+1000x30", "1000x30"]],
  OrdoDiskLow: [["ordo_disk_free_bytes", "5000x30", "1500x30"]],
  OrdoNodeFull: [once('ordo_refusals_total{reason="NODE_FULL"}', 2)],
  OrdoReplicasDiffer: [flag("ordo_state_differences")],
  OrdoClientsCutOff: [flag("ordo_clients_cut_off")],
  OrdoSettingsDiffer: [flag("ordo_settings_differing")],
  OrdoNodeWouldNotRestart: [flag("ordo_configuration_unusable")],
  OrdoClocksDiffer: [["ordo_clock_difference_seconds", "0.5x30", "60x30"]],
  OrdoIncarnationsDiffer: [['ordo_incarnation{instance="b"}', "9x30", "1x30"]],
  OrdoArchiveBehind: [["ordo_archive_lag_seconds", "10x30", "120x30"]],
  OrdoArchiveGap: [flag("ordo_archive_gap_entries")],
  OrdoBackupsFail: ["ordo_backup_failing", "ordo_archive_failing", "ordo_backup_check_failing"].map(flag),
  OrdoBackupNotRestorable: [flag("ordo_backup_unrestorable")],
  OrdoBackupWasDamaged: [["ordo_backup_damage_total", "0x30", "0x10 1x20"]],
  OrdoBackupRetentionUnmet: [flag("ordo_backup_retention_unmet")],
  OrdoBackupHasOtherKey: [flag("ordo_backup_other_key")],
  OrdoNodesReverted: [flag("ordo_backup_history_forked")],
  OrdoClusterSuperseded: [flag("ordo_superseded")],
  OrdoHistoryConflict: [flag("ordo_history_conflict")],
  OrdoBackupOld: [["ordo_backup_age_seconds", "86000x30", "140000x30"]],
  OrdoQuarantine: [kind("quarantined")],
  OrdoReceiverUnreachable: [kind("destination_unreachable")],
  OrdoStageSuspended: [kind("stage_suspended"), kind("message_suspends_stage")],
  OrdoClientMissing: ["no_workers", "no_consumer"].map(kind),
  OrdoBridgeDown: [kind("bridge_down")],
  OrdoHeld: ["head_held", "destination_held"].map(kind),
  OrdoKeysOrOrdersHeld: ["keys_held", "orders_expired"].map(kind),
  OrdoHeldSinceRestore: ["restore_hold", "receiver_ahead"].map(kind),
  OrdoOperatorHoldForgotten: [["ordo_operator_hold_oldest_seconds", "86000x30", "90000x30"]],
  OrdoInterfaceFull: ["window_full", "backlog_full", "dead_letter_cap"].map(kind),
  OrdoSenderRefused: [kind("sender_refused")],
  OrdoMessagesLate: ["head_stuck", "delivery_stuck", "destination_retrying"].map(kind),
  OrdoDeadLetters: [kind("dead_letters")],
  OrdoRejectedAfterDelivery: [kind("rejected_late")],
  OrdoRejectionUnmatched: [kind("rejection_unmatched")],
  OrdoRepairDiffers: [kind("repair_differs")],
  OrdoRepairOpen: [kind("repair_unfinished"), kind("repair_unchecked")],
  OrdoReceiverBehind: [kind("receiver_behind")],
  OrdoReplyOverdue: [kind("reply_overdue")],
  OrdoInterfaceSilent: [kind("silent")],
  OrdoCertificateExpires: ["ordo_tls_certificate_expiry_days", "ordo_gateway_tls_certificate_expiry_days"].map(days),
  OrdoAuthorityExpires: ["ordo_tls_ca_expiry_days", "ordo_gateway_tls_ca_expiry_days"].map(days),
  OrdoTlsFilesUnusable: ["ordo_tls_reload_failed", "ordo_gateway_tls_reload_failed"].map(flag),
  OrdoHandshakesFail: ["ordo_tls_handshake_failures_total", "ordo_gateway_tls_handshake_failures_total"].map(counter),
  OrdoRequestsDenied: [counter("ordo_access_denied_total")],
  OrdoGatewayCutOff: [["ordo_gateway_cluster_reached", "1x30", "0x30"]],
  OrdoGatewayDenied: [flag("ordo_gateway_credentials_refused")],
  OrdoGatewayRefusesMessages: [once("ordo_gateway_all_refusals_total", 2), counter("ordo_gateway_refusals_total")],
  OrdoReceiverDoesNotAnswer: [once("ordo_gateway_all_repeats_total", 6), counter("ordo_gateway_repeats_total")],
  OrdoBridgeRouteInactive: [['ordo_bridge_active{route="out",instance="a"}', "1x30", "0x30"]],
  OrdoBridgeForwardingBlocked: [flag('ordo_bridge_forwarding_blocked{route="in",instance="a"}')],
  OrdoBridgeRouteWaits: [["ordo_bridge_waiting_seconds", "20x30", "0+60x30"]],
  OrdoBridgeRouteKeepsFailing: [["ordo_bridge_failures_total", "0x24 3x5", "0+1x30"]],
  OrdoBridgeRefusesMessages: [once("ordo_bridge_refusals_total", 2)],
};

/** What the series of the cases are compared with. */
const OTHERS = [
  ['ordo_raft_applied_index{instance="a"}', "50+1000x30"],
  ['ordo_incarnation{instance="a"}', "9x30"],
  ["ordo_disk_free_bytes_min", "1000x30"],
  ["ordo_log_sync_seconds_count", "0+60x30"],
  ["ordo_tolerated_failures_expected", "1x30"],
  ['ordo_problem_interfaces{kind="operator_hold"}', "500x30"],
  ['ordo_problem_interfaces{kind="shadow_unread"}', "500x30"],
  ['ordo_bridge_active{route="in",instance="a"}', "1x30"],
  // A standby that is not ready holds up nothing.
  ['ordo_bridge_active{route="in",instance="b"}', "0x30"],
  ['ordo_bridge_forwarding_blocked{route="in",instance="b"}', "1x30"],
];

/** A promtool test in which `failing` has its bad values, and exactly `alerts` fire. */
function scenario(name, failing, alerts) {
  const all = [...Object.values(CASES).flat(), ...OTHERS];
  const inJob = (series) => (series.includes("{") ? series.replace("{", '{job="ordo",') : `${series}{job="ordo"}`);
  return {
    name,
    interval: "1m",
    input_series: all.map((it) => ({ series: inJob(it[0]), values: it === failing ? it[2] : it[1] })),
    promql_expr_test: [
      {
        expr: 'count by (alertname) (ALERTS{alertstate="firing"})',
        eval_time: "30m",
        exp_samples: alerts.map((alert) => ({ labels: `{alertname="${alert}"}`, value: 1 })),
      },
    ],
  };
}

test("each alert fires for its cause alone, and none in a healthy cluster", async (context) => {
  const names = [...read(RULES).matchAll(/alert: (\w+)/g)].map(([, name]) => name);
  assert.deepEqual(Object.keys(CASES), names);
  const tests = Object.entries(CASES).flatMap(([alert, cases]) => cases.map((it) => scenario(it[0], it, [alert])));
  tests.push(scenario("healthy", null, []));
  const workspace = new Workspace();
  context.after(() => workspace.close());
  const file = workspace.write("tests.yml", JSON.stringify({ rule_files: [join(ROOT, RULES)], tests }));
  const { status, stdout, stderr } = await workspace.run("promtool", ["test", "rules", file]);
  assert.equal(status, 0, stdout + stderr);
});

test("each alert links to a section of the troubleshooting page", () => {
  const headings = [...read("docs/operating/troubleshooting.md").matchAll(/^#+ (.+)$/gm)];
  const anchors = headings.map(([, text]) => text.toLowerCase().replace(/[^\w -]/g, "").replaceAll(" ", "-"));
  for (const rule of read(RULES).split("- alert: ").slice(1)) {
    const anchor = rule.match(/runbook_url: \S+\/operating\/troubleshooting\.md#(\S+)/)?.[1];
    assert.ok(anchors.includes(anchor), `no section for ${rule}`);
  }
});

test("the rules name only metrics that exist", () => {
  const reference = read("docs/reference/metrics.md") + read("docs/reference/jms-bridge.md");
  for (const name of read(RULES).match(/ordo_\w+/g)) {
    assert.ok(reference.includes(`| \`${name.replace(/_seconds_(sum|count)$/, "_seconds")}\` |`), name);
  }
});
