{{- /*
Before an upgrade changes anything, the new image checks the new configurations. The files, variables and secrets are
taken from the rendered workloads, so that the check reads what their pods will.
*/ -}}
{{- if dig "enabled" true (.Values.check | default dict) -}}
{{- $name := printf "%s-check" (include "ordo.name" .) -}}
{{- $resources := include "ordo.toolResources" (list .Values.jobs "256Mi") | fromYaml -}}
{{- $files := dict -}}
{{- $containers := list -}}
{{- $volumes := list -}}
{{- $commands := dict
    "ordo" (list "config" "check" "--config=/etc/ordo/node.toml")
    "gateway" (list "gateway" "check" "--config=/etc/ordo/gateway.toml")
    "console" (list "web" "--check" "--config=/etc/ordo/web.toml") -}}

{{- range list "configmap" "statefulset" "gateway" "console" -}}
{{- range include (printf "%s/%s.yaml" $.Template.BasePath .) $ | splitList "\n---\n" -}}
{{- $object := fromYaml . -}}
{{- $files = merge $files ($object.data | default dict) -}}
{{- with dig "spec" "template" "spec" nil $object -}}
{{- $workload := first .containers -}}

{{- $mounts := list -}}
{{- range $volume := .volumes -}}
{{- $volumeName := printf "volume-%d" (len $volumes) -}}
{{- range $workload.volumeMounts -}}
{{- if eq .name $volume.name -}}
{{- $mounts = append $mounts (merge (dict "name" $volumeName) .) -}}
{{- end -}}
{{- end -}}
{{- if eq $volume.name "config" -}}
{{- $_ := set $volume.configMap "name" $name -}}
{{- else if $volume.secret -}}
{{- /* Without the secret, the check names the missing file instead of waiting. */ -}}
{{- $_ := set $volume.secret "optional" true -}}
{{- end -}}
{{- $volumes = append $volumes (set $volume "name" $volumeName) -}}
{{- end -}}

{{- $container := pick $workload "name" "image" "imagePullPolicy" "securityContext" "envFrom" -}}
{{- $container = merge $container (dict "args" (get $commands $workload.name) "volumeMounts" $mounts "resources" $resources) -}}
{{- if eq $workload.name "ordo" -}}
{{- range until (int $.Values.replicas) -}}
{{- /* The first variable is the node's id, which selects its certificate. */ -}}
{{- $env := prepend (rest $workload.env) (dict "name" "ORDO_NODE_ID" "value" (add1 . | toString)) -}}
{{- $containers = append $containers (merge (dict "name" (printf "node-%d" (add1 .)) "env" $env) $container) -}}
{{- end -}}
{{- else -}}
{{- $containers = append $containers $container -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* A rollback may go to a revision whose check has failed. A failed job stays for its log. */ -}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ordo.labels" (list . "check") | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "-1"
data: {{- toYaml $files | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "ordo.labels" (list . "check") | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "ordo.job" (list . "check") | nindent 2 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers: {{- toYaml $containers | nindent 8 }}
        {{- if not .Values.maintenance }}
        - name: cluster
          {{- include "ordo.container" . | nindent 10 }}
          command: {{ include "ordo.script" (list . "check-cluster.sh") }}
          env:
            {{- include "ordo.clientVariables" . | nindent 12 }}
            - {name: NAME, value: {{ include "ordo.name" . | quote }}}
            - {name: REPLICAS, value: {{ int .Values.replicas | quote }}}
          resources: {{- toYaml $resources | nindent 12 }}
          {{- if .Values.tls.enabled }}
          volumeMounts: [{name: client, mountPath: /etc/ordo-client, readOnly: true}]
          {{- end }}
        {{- end }}
      volumes: {{- toYaml $volumes | nindent 8 }}
        {{- include "ordo.jobCredentials" . | nindent 8 }}
{{- end }}
