{{/* Objects are named after the release. The addresses in the membership and the certificates depend on it. */}}
{{- define "ordo.name" -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" .Release.Name) -}}
{{- fail (printf "the release name %q must be a DNS label of at most 52 characters that begins with a letter" .Release.Name) -}}
{{- end -}}
{{- .Release.Name -}}
{{- end -}}

{{/* The DNS name of a node. Takes (list $ NODE_ID). */}}
{{- define "ordo.host" -}}
{{- $ := first . -}}
{{- $name := include "ordo.name" $ -}}
{{- printf "%s-%d.%s.%s.svc.%s" $name (last .) $name $.Release.Namespace $.Values.clusterDomain -}}
{{- end -}}

{{/* The client addresses of all nodes, for --cluster. */}}
{{- define "ordo.addresses" -}}
{{- range $index := until (int .Values.replicas) -}}
{{- if $index }},{{ end }}{{ include "ordo.host" (list $ (add1 $index)) }}:7400
{{- end -}}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "ordo.selector" -}}
app.kubernetes.io/name: ordo
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "ordo.labels" -}}
{{- $ := first . -}}
{{- $own := set (include "ordo.selector" . | fromYaml) "app.kubernetes.io/managed-by" $.Release.Service -}}
{{- merge $own ($.Values.commonLabels | default dict) | toYaml -}}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "ordo.podLabels" -}}
{{- merge (include "ordo.labels" . | fromYaml) ((first .).Values.podLabels | default dict) | toYaml -}}
{{- end -}}

{{/*
Replaces fields. "" removes one, since Helm's versions differ in whether a null reaches the templates. Takes
(list DEFAULTS OVERRIDES).
*/}}
{{- define "ordo.override" -}}
{{- $fields := first . }}
{{- range $key, $value := last . }}
{{- $_ := set $fields $key $value }}
{{- if has (toJson $value) (list "null" `""`) }}
{{- $_ := unset $fields $key }}
{{- end }}
{{- end }}
{{- toYaml $fields }}
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "ordo.pod" -}}
automountServiceAccountToken: false
# Their variables would begin with ORDO_, like those that configure a node.
enableServiceLinks: false
{{- /* Without OnRootMismatch, every start would open the data directory to the group. */}}
{{- $security := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001
    "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{- include "ordo.override" (list $security .Values.podSecurityContext) | nindent 2 }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* What all containers have in common. */}}
{{- define "ordo.container" -}}
{{- $repository := required "image.repository is empty; set it to where you pushed the image" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{- include "ordo.override" (list $security .Values.securityContext) | nindent 2 }}
{{- end -}}

{{/* The variables with which `ordo` reaches the nodes. With TLS, a client's secret is mounted at /etc/ordo-client. */}}
{{- define "ordo.clientVariables" -}}
- {name: ORDO_CLUSTER, value: {{ include "ordo.addresses" . | quote }}}
{{- if .Values.tls.enabled }}
- {name: ORDO_CA, value: /etc/ordo-client/ca.crt}
- {name: ORDO_CERT, value: /etc/ordo-client/tls.crt}
- {name: ORDO_KEY_FILE, value: /etc/ordo-client/tls.key}
{{- end }}
{{- end -}}

{{/* The resources of a job or of the CLI. Takes (list VALUES MEMORY_LIMIT). */}}
{{- define "ordo.toolResources" -}}
{{- $defaults := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" (last .)) -}}
{{- mergeOverwrite $defaults ((first .).resources | default dict) | toYaml -}}
{{- end -}}

{{/* A job's spec, up to the fields of its pod. Takes (list $ COMPONENT). */}}
{{- define "ordo.job" -}}
# Helm leaves the jobs of failed upgrades behind.
ttlSecondsAfterFinished: 86400
# A pod that is evicted or killed is replaced. One that has found an error ends the job.
backoffLimit: 6
podFailurePolicy:
  rules:
    - action: Ignore
      onPodConditions: [{type: DisruptionTarget, status: "True"}]
    - action: FailJob
      onExitCodes: {operator: In, values: [1, 2]}
template:
  metadata:
    labels: {{- include "ordo.podLabels" . | nindent 6 }}
    {{- with ((first .).Values.jobs).podAnnotations }}
    annotations: {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    {{- include "ordo.pod" (first .) | nindent 4 }}
    restartPolicy: Never
    # It must not go on beside the job of the next upgrade.
    terminationGracePeriodSeconds: 1
{{- end -}}

{{/* The command for a script of the chart. Kubernetes turns $$ into $, and would expand a variable after a single one. Takes (list $ FILE). */}}
{{- define "ordo.script" -}}
{{- list "bash" "-c" ((first .).Files.Get (last .) | replace "$" "$$") | toRawJson -}}
{{- end -}}

{{/* The volume with which a job asks the nodes. */}}
{{- define "ordo.jobCredentials" -}}
{{- if .Values.tls.enabled -}}
- name: client
  secret:
    secretName: {{ (.Values.restart).secretName | default .Values.cli.secretName | quote }}
    defaultMode: 0440
    # Without the secret, the job's log says so, instead of its pod waiting.
    optional: true
{{- end }}
{{- end -}}

{{/* The name of the secret with the console's own token, or nothing if the chart need not make one. */}}
{{- define "ordo.consoleToken" -}}
{{- $console := .Values.console | default dict -}}
{{- $config := $console.config | default dict -}}
{{- $mode := dig "access" "mode" .Values.access.mode (.Values.config | default dict) -}}
{{- if and $console.enabled (ne $mode "required") (not (or $config.anonymous $config.login_token_file)) -}}
{{- include "ordo.name" . }}-console-token
{{- end -}}
{{- end -}}
