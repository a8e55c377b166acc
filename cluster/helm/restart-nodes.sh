# shellcheck shell=bash
# Replaces the pods that differ from the StatefulSet's template, each only while `ordo cluster can-stop` allows it.
# templates/restart.yaml runs it with bash and sets its variables. It keeps no state, so it can be run again at any time.
# With ONLY_IDLE=true it replaces only the pods that run no node, and waits for none of them.

set -uo pipefail

api() { # PATH [CURL-ARGUMENT]...
    curl --silent --show-error --fail --max-time 30 --cacert "$ACCOUNT/ca.crt" \
        --header @<(echo "Authorization: Bearer $(<"$ACCOUNT/token")") "$API$1" "${@:2}"
}

# Prints a pod's uid and its state. An idle pod runs no node.
examine() { # NODE REVISION
    api "/api/v1/namespaces/$NAMESPACE/pods/$NAME-$1" | jq --exit-status --raw-output --arg revision "$2" '
        any(.status.containerStatuses[]?; .name == "ordo" and .state.running != null) as $runs
        | any(.spec.containers[]; .name == "ordo" and .command != null) as $in_maintenance
        | [.status.conditions[]? | select(.type == "Ready" and .status == "True") | now - (.lastTransitionTime | fromdate)]
            as [$ready_for]
        | .metadata.uid + " " +
            if .metadata.deletionTimestamp then "stopping"
            elif .metadata.labels["controller-revision-hash"] != $revision then
                if $runs and ($in_maintenance | not) then "outdated" else "idle" end
            elif $runs | not then
                "not running (\(first(.status.containerStatuses[]?.state.waiting.reason // .status.phase)))"
            elif $in_maintenance or ($ready_for // -1) >= (env.MIN_READY_SECONDS | tonumber) then "updated"
            elif $ready_for then "ready"
            else "unready" end'
}

replace() { # NODE UID
    api "/api/v1/namespaces/$NAMESPACE/pods/$NAME-$1" --request DELETE --output /dev/null \
        --header "Content-Type: application/json" --data "{\"preconditions\": {\"uid\": \"$2\"}}" || return
    echo "restarting $NAME-$1"
    SECONDS=0
}

# Sets `status` to the command's exit status, and `answer` to its JSON.
ask() { # NODE
    answer=$(ordo --output json cluster can-stop "$1" 2>"$errors")
    status=$?
}

# Such a pod is not ready until an operator adds or promotes its node.
has_no_vote() { # NODE
    ask "$1"
    ((status == 3)) || [[ $(ordo --output json cluster status 2>"$errors" |
        jq --raw-output --argjson id "$1" 'select(.confirmed) | .nodes[] | select(.node_id == $id) | .role') == learner ]]
}

may_stop() { # NODE
    ask "$1"
    case $status in
    # Five voters could spare two, but an upgrade never adds to an outage.
    0) jq --exit-status '.problems == []' <<<"$answer" >/dev/null && return ;;
    3) return 0 ;;
    4) ((REPLICAS < 3)) && return ;;
    esac
    waiting=$(jq --raw-output '[.sentence] + .problems | join("; ")' <<<"$answer")
    waiting=${waiting:-$(<"$errors")}
    return 1
}

# Restarts what can be restarted now. Succeeds if nothing is left to do, and otherwise says why in `waiting`.
step() {
    local revision node uid state unsettled="" outdated=()
    waiting="the StatefulSet's new revision is not known yet"
    revision=$(api "/apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$NAME" | jq --exit-status --raw-output \
        'select(.status.observedGeneration == .metadata.generation) | .status.updateRevision') || return
    for ((node = REPLICAS; node >= 1; node--)); do
        read -r uid state < <(examine $node "$revision") || state=missing
        [[ $state == outdated && $MAINTENANCE == true ]] && state=idle
        [[ $ONLY_IDLE == true && $state != idle && $state != missing ]] && continue
        case $state in
        updated) continue ;;
        outdated) outdated+=("$node $uid") && continue ;;
        idle) replace $node "$uid" && state=stopping ;;
        unready) has_no_vote $node && continue ;;
        ready) state="ready, but not yet for $MIN_READY_SECONDS s" ;;
        esac
        unsettled="$NAME-$node is $state"
    done
    waiting=$unsettled
    [[ -z $waiting ]] || return
    ((${#outdated[@]} > 0)) || return 0
    for state in "${outdated[@]}"; do
        read -r node uid <<<"$state"
        if may_stop "$node"; then
            waiting="$NAME-$node is stopping"
            replace "$node" "$uid" || waiting="$NAME-$node could not be deleted"
            break
        fi
    done
    return 1
}

for program in curl jq; do
    command -v $program >/dev/null || { echo "the image has no $program, so no pod was restarted" && exit 1; }
done
errors=$(mktemp) printed=""
until step; do
    [[ $waiting == "$printed" ]] || echo "waiting: $waiting"
    printed=$waiting
    if ((SECONDS >= TIMEOUT_SECONDS)); then
        echo "giving up after $TIMEOUT_SECONDS s without progress; repair the cause, and upgrade the release again"
        exit 1
    fi
    sleep 2
done
[[ $ONLY_IDLE == true ]] || echo "every pod has the new template"
