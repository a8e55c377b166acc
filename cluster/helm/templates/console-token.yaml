{{- /* The console's pod has nowhere to keep a token, so the chart makes one, and keeps it across upgrades. */ -}}
{{- with include "ordo.consoleToken" . -}}
{{- $kept := dig "data" "web.token" "" (lookup "v1" "Secret" $.Release.Namespace .) -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {{- include "ordo.labels" (list $ "console") | nindent 4 }}
data:
  web.token: {{ $kept | default (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
