apiVersion: v2
name: ordo
description: A clustered sequencer. Messages are processed in any order and delivered in order.
type: application
version: 0.9.0
appVersion: 0.9.0
# For a StatefulSet whose ordinals start at 1, and the label that has a pod's ordinal.
kubeVersion: ">=1.28.0-0"
