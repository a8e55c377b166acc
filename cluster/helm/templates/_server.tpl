{{/*
What the gateway and the console have in common. With --reuse-values, a release from before 0.4.0 has neither key in its
values, so the templates repeat the defaults of values.yaml.
*/}}

{{/*
The configuration, the deployment and the service. Takes a dict with
  root, component  $, and "gateway" or "console"
  command, config  the command of `ordo`, and its configuration
  secrets          names of secrets to mount, of which empty ones are ignored
  env              the container's variables, if it has any
  port, https      where /healthz and /readyz are
  ports            the ports of the service
  spec, pod        further fields of the deployment and of the pod
*/}}
{{- define "ordo.server" -}}
{{- $root := .root }}
{{- $values := get $root.Values .component }}
{{- $name := printf "%s-%s" (include "ordo.name" $root) .component }}
{{- $labels := include "ordo.labels" (list $root .component) }}
{{- $selector := include "ordo.selector" (list $root .component) }}
{{- $secrets := concat .secrets ($values.extraSecrets | default list) | compact | uniq }}
{{- $scheme := ternary "HTTPS" "HTTP" .https }}
{{- $_ := set .config "cluster" (include "ordo.addresses" $root | splitList ",") }}
{{- $file := include "ordo.entries" .config | fromJsonArray | join "\n" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
data:
  {{ .command }}.toml: |
    {{- $file | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- toYaml .spec | nindent 2 }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ordo.podLabels" (list $root .component) | nindent 8 }}
      annotations:
        checksum/settings: {{ sha256sum $file | quote }}
        {{- with $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "ordo.pod" $root | nindent 6 }}
      {{- with .pod }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
        - name: {{ .component }}
          {{- include "ordo.container" $root | nindent 10 }}
          args: [{{ .command }}, --config, /etc/ordo/{{ .command }}.toml]
          {{- with .env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: http, containerPort: {{ .port }}}
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
          # Lets the service drop the pod first, so that a client that reconnects reaches another.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          {{- $resources := dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" (dict "memory" "1Gi") }}
          resources: {{- dig "resources" $resources $values | toYaml | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/ordo, readOnly: true}
            {{- if $root.Values.tls.enabled }}
            - {name: ca, mountPath: /etc/ordo-tls, readOnly: true}
            {{- end }}
            {{- range $index, $secret := $secrets }}
            - {name: secret-{{ $index }}, mountPath: /etc/ordo-secrets/{{ $secret }}, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: config
          configMap:
            name: {{ $name }}
        {{- if $root.Values.tls.enabled }}
        # Without the nodes' keys.
        - name: ca
          secret:
            secretName: {{ quote $root.Values.tls.secretName }}
            items: [{key: ca.crt, path: ca.crt}]
            defaultMode: 0440
        {{- end }}
        {{- range $index, $secret := $secrets }}
        - name: secret-{{ $index }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 0440
        {{- end }}
{{- if .ports }}
{{- $service := merge (deepCopy ($values.service | default dict)) (dict "type" "ClusterIP") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- omit $service "annotations" | toYaml | nindent 2 }}
  selector: {{- $selector | nindent 4 }}
  ports: {{- toYaml .ports | nindent 4 }}
{{- end }}
{{- end -}}
