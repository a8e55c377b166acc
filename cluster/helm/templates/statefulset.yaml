{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled -}}
{{- $s3ca := and .Values.backup .Values.backupSecrets.ca -}}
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
  # No node is ready without a quorum, so no pod may wait for another to start. Updates still go one at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
    # With an explicit partition, a pod that is deleted during an update comes back in the new revision.
    rollingUpdate:
      partition: 0
  selector:
    matchLabels: {{- include "ordo.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ordo.labels" (list . "node") | nindent 8 }}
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
      affinity:
        podAntiAffinity:
          {{- $selector := dict "matchLabels" (include "ordo.selector" (list . "node") | fromYaml) }}
          {{- $term := dict "topologyKey" .Values.antiAffinity.topologyKey "labelSelector" $selector }}
          {{- if .Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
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
          # Paces rolling updates and evictions. Names resolve without it.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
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
          {{- if .Values.backup }}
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
            {{- if $s3ca }}
            - {name: s3, mountPath: /etc/ordo-s3, readOnly: true}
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
        {{- if $s3ca }}
        - name: s3
          secret:
            secretName: {{ quote $s3ca }}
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
