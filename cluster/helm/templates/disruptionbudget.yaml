apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ordo.name" . }}
  labels: {{- include "ordo.labels" (list . "node") | nindent 4 }}
spec:
  maxUnavailable: 1
  # A node that takes no part in the cluster must not block the draining of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "ordo.selector" (list . "node") | nindent 6 }}
