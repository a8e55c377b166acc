{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled -}}
{{- /* The secrets that node.toml refers to, by the names of their volumes. */ -}}
{{- $secrets := dict "oidc" (and .Values.access.oidc (or .Values.access.oidcCaSecret .Values.access.oidcJwksSecret)) -}}
{{- $_ := set $secrets "s3" (and .Values.backup .Values.backupSecrets.ca) -}}
{{- $_ := set $secrets "s3-credentials" (and .Values.backup .Values.backupSecrets.credentialsFile) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ordo.name" . }}
  labels: {{- include "ordo.labels" (list . "node") | nindent 4 }}
spec:
  serviceName: {{ include "ordo.name" . }}
  replicas: {{ .Values.replicas }}
  ordinals:
    start: 1
  # No node is ready without a quorum, so no pod may wait for another to start.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    # With this policy, a rolling update before Kubernetes 1.35 replaces a pod while one with a lower number is down. The
    # job in restart.yaml asks the cluster instead.
    type: OnDelete
    rollingUpdate: null
  selector:
    matchLabels: {{- include "ordo.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ordo.podLabels" (list . "node") | nindent 8 }}
      annotations:
        # Restarts the nodes when a setting changes, but not when only their number does.
        checksum/settings: {{ include "ordo.settings" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "ordo.pod" . | nindent 6 }}
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: {{ ternary 1 120 .Values.maintenance }}
      {{- $selector := dict "matchLabels" (include "ordo.selector" (list . "node") | fromYaml) }}
      {{- $term := dict "topologyKey" .Values.antiAffinity.topologyKey "labelSelector" $selector }}
      {{- $apart := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) }}
      {{- if not .Values.antiAffinity.required }}
      {{- $apart = dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
      {{- end }}
      affinity: {{- include "ordo.override" (list (dict "podAntiAffinity" $apart) .Values.affinity) | nindent 8 }}
      {{- range $field, $value := pick .Values "topologySpreadConstraints" "serviceAccountName" }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      containers:
        - name: ordo
          {{- include "ordo.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          args: [serve, --config, /etc/ordo/node.toml]
          # A node answers only after it has loaded its state and replayed its log. This allows a day for that.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Ready once it votes and has caught up. Paces upgrades and evictions. Names resolve without it.
          readinessProbe:
            httpGet: {path: "/readyz?voter", port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- end }}
          env:
            - name: ORDO_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            {{- if .Values.tls.enabled }}
            - {name: ORDO_TLS__CERTIFICATE, value: /etc/ordo-tls/node-$(ORDO_NODE_ID).crt}
            - {name: ORDO_TLS__KEY, value: /etc/ordo-tls/node-$(ORDO_NODE_ID).key}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if and .Values.backup .Values.backupSecrets.credentials }}
          envFrom:
            - secretRef:
                name: {{ quote .Values.backupSecrets.credentials }}
          {{- end }}
          ports:
            - {name: public, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: http, containerPort: 7402}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ordo}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/ordo, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/ordo-tls, readOnly: true}
            {{- end }}
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $volume }}, mountPath: /etc/ordo-{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # In memory, because the identity file for a restore goes here.
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        - name: config
          configMap:
            name: {{ include "ordo.name" . }}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ quote .Values.tls.secretName }}
            defaultMode: 0440
        {{- end }}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
