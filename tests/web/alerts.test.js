// The alert rules, evaluated by promtool on made-up series.
//
// From its case, each critical rule is also tested against a persistent fault, a transient fault and a rolling restart.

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
  OrdoNodeFull: [counter('ordo_refusals_total{reason="NODE_FULL"}')],
  OrdoReplicasDiffer: [flag("ordo_state_differences")],
  OrdoClientsCutOff: [flag("ordo_clients_cut_off")],
  OrdoGatewayWarns: [flag("ordo_gateway_warnings")],
  OrdoSettingsDiffer: [flag("ordo_settings_differing")],
  OrdoFeatureLevelHeldBack: [flag("ordo_feature_level_held_back")],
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
  OrdoDependencyFailing: [kind("dependency_failing")],
  OrdoDependencyHangs: [kind("dependency_hangs")],
  OrdoMessageKeepsFailing: [kind("message_keeps_failing")],
  OrdoMessageBlocksOthers: [kind("message_blocks_others")],
  OrdoFailedInOutage: [kind("failed_in_outage")],
  OrdoFailureBurst: [kind("failure_burst")],
  OrdoManyRejections: [kind("many_rejections")],
  OrdoReceiverUnreachable: [kind("destination_unreachable")],
  OrdoMessageSuspendsDestination: [kind("message_suspends_destination")],
  OrdoReceiversDiffer: [kind("receivers_differ")],
  OrdoStageSuspended: [kind("stage_suspended"), kind("message_suspends_stage")],
  OrdoClientMissing: ["no_workers", "no_consumer"].map(kind),
  OrdoBridgeDown: [kind("bridge_down")],
  OrdoHeld: ["head_held", "destination_held"].map(kind),
  OrdoKeysOrOrdersHeld: ["keys_held", "orders_expired"].map(kind),
  OrdoKeysHeldAfterFailures: [flag('ordo_key_holds{cause="failed"}')],
  OrdoHeldSinceRestore: ["restore_hold", "receiver_ahead"].map(kind),
  OrdoOperatorHoldForgotten: [["ordo_operator_hold_oldest_seconds", "86000x30", "90000x30"]],
  OrdoInterfaceFull: ["window_full", "backlog_full", "dead_letter_cap"].map(kind),
  OrdoSenderRefused: [kind("sender_refused")],
  OrdoMessageTooLarge: [flag('ordo_problem_interfaces{kind="sender_refused",severity="warning"}')],
  OrdoMessagesLate: ["head_stuck", "delivery_stuck", "destination_retrying"].map(kind),
  OrdoDependencySlow: [kind("messages_late")],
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
  OrdoGatewayRefusesMessages: [once("ordo_gateway_all_refusals_total", 2)],
  OrdoReceiverDoesNotAnswer: [once("ordo_gateway_all_repeats_total", 6)],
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
  ['ordo_key_holds{cause="rejected"}', "500x30"],
  ['ordo_bridge_active{route="in",instance="a"}', "1x30"],
  // A standby that is not ready holds up nothing.
  ['ordo_bridge_active{route="in",instance="b"}', "0x30"],
  ['ordo_bridge_forwarding_blocked{route="in",instance="b"}', "1x30"],
];

const labeled = (series, labels) => (series.includes("{") ? series.replace("{", `{${labels},`) : `${series}{${labels}}`);

/**
 * Runs promtool's tests, with the rules evaluated at this interval.
 * @param {import("node:test").TestContext} context
 * @param {string} interval
 * @param {object[]} tests
 * @param {string} rules
 */
async function promtool(context, interval, tests, rules = read(RULES)) {
  const workspace = new Workspace();
  context.after(() => workspace.close());
  const text = JSON.stringify({ rule_files: [workspace.write("rules.yml", rules)], evaluation_interval: interval, tests });
  const { status, stdout, stderr } = await workspace.run("promtool", ["test", "rules", workspace.write("tests.yml", text)]);
  assert.equal(status, 0, stdout + stderr);
}

/** A promtool test in which `failing` has its bad values, and exactly `alerts` fire. */
function scenario(name, failing, alerts) {
  const all = [...Object.values(CASES).flat(), ...OTHERS];
  return {
    name,
    interval: "1m",
    input_series: all.map((it) => ({ series: labeled(it[0], 'job="ordo"'), values: it === failing ? it[2] : it[1] })),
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
  await promtool(context, "1m", tests);
});

/** The interval of scrapes and evaluations that the manual asks for. */
const SCRAPE_SECONDS = 15;

/**
 * The values of a case's series. A timeline has a character for each scrape: "." for healthy, "X" for bad, and "_" for a
 * process that is down.
 * @param {string[]} aCase
 * @param {string} timeline
 */
function valuesOf([series, healthy, bad], timeline) {
  let count = 0;
  const values = [...timeline].map((state) => {
    if (state === "_") {
      count = 0;
      return series === "up" ? 0 : "stale";
    }
    if (state === "X") count += 4;
    return series.includes("_total") ? count : parseFloat(state === "X" ? bad : healthy);
  });
  return values.join(" ");
}

/**
 * A promtool test of whether an alert fires at any time, with a timeline of its series for each process.
 * @param {string} alert
 * @param {string[]} aCase
 * @param {string[]} timelines
 * @param {boolean} fires
 */
function episode(alert, aCase, timelines, fires) {
  const input_series = timelines.flatMap((timeline, process) =>
    [aCase, ...OTHERS].map((it) => ({
      series: labeled(it[0], `job="ordo",process="${process}"`),
      values: valuesOf(it, it === aCase ? timeline : timeline.replaceAll("X", ".")),
    })),
  );
  // promtool shows the expression of a failed test, with this comment.
  const fired = `count_over_time(ALERTS{alertname="${alert}",alertstate="firing"}[1h])`;
  const check = {
    expr: `group(${fired}) # ${aCase[0]} ${timelines}`,
    eval_time: `${(timelines[0].length - 1) * SCRAPE_SECONDS}s`,
    exp_samples: fires ? [{ labels: "{}", value: 1 }] : [],
  };
  return { interval: `${SCRAPE_SECONDS}s`, input_series, promql_expr_test: [check] };
}

test("each critical alert fires for a lasting cause, but not for a blip or a rolling restart", async (context) => {
  const critical = read(RULES).match(/^ +- alert: .+\n( {8}.+\n)+/gm).filter((rule) => /severity: "?critical/.test(rule));
  assert.equal(critical.length, read(RULES).match(/severity: "?critical/g).length);
  const padded = (timeline) => `....${timeline}${".".repeat(24)}`;
  for (const rule of critical) {
    const [, alert] = rule.match(/alert: (\w+)/);
    assert.ok(CASES[alert]?.length > 0, `${alert} has no case`);
    // An alert that is due within a minute can sit out only one scrape.
    const isUrgent = alert === "OrdoDependencyFailing";
    const blip = isUrgent ? "X" : "XXXX";
    // Each process is down for a minute, which upsets the others, and is unwell when it returns.
    const upset = isUrgent ? "X....." : "XX....";
    const restart = [0, 1, 2].map((turn) => `${upset.repeat(turn)}____X.${upset.repeat(2 - turn)}`);
    const tests = CASES[alert].flatMap((aCase) => [
      episode(alert, aCase, [`....${"X".repeat(21)}`], true),
      episode(alert, aCase, [padded(blip)], false),
      episode(alert, aCase, restart.map(padded), false),
    ]);
    // Evaluating the other rules too would take most of the time.
    await promtool(context, `${SCRAPE_SECONDS}s`, tests, `groups:\n  - name: one\n    rules:\n${rule}`);
  }
});

// If the leader needs 10 s and its gauges 2 s, and the first scrape and its evaluation each come 15 s late, that is 57 s.
test("a failing dependency fires at the second scrape that shows it", async (context) => {
  const alert = "OrdoDependencyFailing";
  await promtool(context, `${SCRAPE_SECONDS}s`, [episode(alert, CASES[alert][0], ["....XX"], true)]);
});

test("a full node fires after two minutes, and also if a sender tries only once a minute", async (context) => {
  const timelines = ["....XXXXXXXX", "...X".repeat(8)];
  const tests = timelines.map((timeline) => episode("OrdoNodeFull", CASES.OrdoNodeFull[0], [timeline], true));
  await promtool(context, `${SCRAPE_SECONDS}s`, tests);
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
