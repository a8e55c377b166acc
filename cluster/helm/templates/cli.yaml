{{- if .Values.cli.enabled -}}
# Clients are redirected to the leader's pod, so they have to run inside Kubernetes. This pod keeps the admin's key off
# the nodes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ordo.name" . }}-cli
  labels: {{- include "ordo.labels" (list . "cli") | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "ordo.selector" (list . "cli") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ordo.podLabels" (list . "cli") | nindent 8 }}
    spec:
      {{- include "ordo.pod" . | nindent 6 }}
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: cli
          {{- include "ordo.container" . | nindent 10 }}
          command: [sleep, infinity]
          workingDir: /tmp
          env:
            {{- include "ordo.clientVariables" . | nindent 12 }}
          resources: {{- include "ordo.toolResources" (list .Values.cli "1Gi") | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.enabled }}
            - {name: client, mountPath: /etc/ordo-client, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if .Values.tls.enabled }}
        - name: client
          secret:
            secretName: {{ quote .Values.cli.secretName }}
            defaultMode: 0440
        {{- end }}
{{- end }}
