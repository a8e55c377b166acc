# shellcheck shell=bash
# Refuses values that are valid by themselves, but not for the running cluster. templates/check.yaml runs it with bash in
# the new image, and sets its variables.

set -uo pipefail

status=$(ordo --output json cluster status)
code=$?
if [[ -z $status ]]; then
    # The upgrade may be what brings the nodes back, or what turns TLS on.
    if ((code == 5)) || [[ $(ordo cluster status 2>&1) == *'responded in plaintext'* ]]; then
        echo "no node answers, so replicas and the image's version were not checked"
        exit 0
    fi
    echo "the cluster could not be checked; correct the jobs' client certificate, or set check.enabled=false"
    exit 1
fi
# Every minor version has a feature level of its own, and runs only beside the previous and the next one.
errors=$(jq --raw-output --arg image "$(ordo -V)" '
    def minor: [scan("[0-9]+") | tonumber][:2];
    .feature_level as $level | .nodes[] |
    if .node_id > (env.REPLICAS | tonumber) and (.peer_address | startswith(env.NAME + "-")) and .role != "learner" then
        "replicas is \(env.REPLICAS), but node \(.node_id) is a voter; first run: ordo cluster remove \(.node_id)"
    elif .version and (.version | minor) > ($image | minor) and .feature_level_max == $level then
        "the image has \($image), but feature level \($level) on node \(.node_id) needs version \(.version)"
    elif .version and (.version | minor | .[1] += 1) < ($image | minor) then
        "the image has \($image), but node \(.node_id) runs version \(.version); upgrade one minor version at a time"
    else empty end' <<<"$status") || exit 1
echo "${errors:-replicas and the version of the image fit the cluster}"
[[ -z $errors ]]
