{{/* A TOML table. Takes (list NAME VALUES). Helm's toToml would write the whole numbers of a values file as floats. */}}
{{- define "ordo.table" -}}
{{- if last . }}

[{{ first . }}]
{{- range $key, $value := last . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{/* node.toml without [[peers]]. The node's id, certificate and key come from its environment. */}}
{{- define "ordo.settings" -}}
# Below the root of the volume, which may have a lost+found.
data_dir = "/var/lib/ordo/data"
public = "0.0.0.0:7400"
peer = "0.0.0.0:7401"
http = "0.0.0.0:7402"
{{- if .Values.tls.enabled }}
{{- include "ordo.table" (list "tls" (dict "ca" "/etc/ordo-tls/ca.crt")) }}
{{- else if eq .Values.access.mode "off" }}
allow_plaintext = true
{{- else }}
{{- fail (printf "access.mode is %q, but the first admin's certificate needs TLS; set tls.enabled=true or access.mode=off" .Values.access.mode) }}
{{- end }}
{{- if ne .Values.access.mode "off" }}
{{- include "ordo.table" (list "access" (dict "mode" .Values.access.mode "admin_certificate_name" .Values.access.adminCertificateName)) }}
{{- end }}
{{- include "ordo.table" (list "limits" .Values.limits) }}
{{- include "ordo.table" (list "raft" .Values.raft) }}
{{- with .Values.backup }}
{{- $_ := required "backup.to is empty; set it to s3://BUCKET/PREFIX" .to }}
{{- $_ := required "backupSecrets.credentials is empty; with backup.to, set it to the name of a secret" $.Values.backupSecrets.credentials }}
{{- $s3 := deepCopy (.s3 | default dict) }}
{{- if $.Values.backupSecrets.ca }}
{{- $_ := set $s3 "ca" "/etc/ordo-s3/ca.crt" }}
{{- end }}
{{- include "ordo.table" (list "backup" (omit . "s3")) }}
{{- include "ordo.table" (list "backup.s3" $s3) }}
{{- end }}
{{- end -}}
