apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ordo.name" . }}
  labels: {{- include "ordo.labels" (list . "node") | nindent 4 }}
data:
  node.toml: |
    {{- include "ordo.settings" . | nindent 4 }}
    {{- range $index := until (int .Values.replicas) }}
    {{- $host := include "ordo.host" (list $ (add1 $index)) }}

    [[peers]]
    node_id = {{ add1 $index }}
    peer = "{{ $host }}:7401"
    public = "{{ $host }}:7400"
    {{- end }}
