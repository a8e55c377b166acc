{{- /* With --reuse-values, a release from before 0.3.0 has no `restart`. */ -}}
{{- $restart := .Values.restart | default dict -}}
{{- if dig "enabled" true $restart -}}
{{- $name := include "ordo.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-restart
  labels: {{- include "ordo.labels" (list . "restart") | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-restart
  labels: {{- include "ordo.labels" (list . "restart") | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ quote $name }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range $index := until (int .Values.replicas) }}
      - {{ $name }}-{{ add1 $index }}
      {{- end }}
    verbs: [get, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-restart
  labels: {{- include "ordo.labels" (list . "restart") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-restart}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-restart, namespace: {{ quote .Release.Namespace }}}
{{- /*
With --wait, Helm runs the hook only once the gateways are ready, which needs nodes. So an ordinary job replaces the pods
that run no node. A job cannot be changed, so its name follows all that it depends on.
*/}}
{{- range $component := ternary (list "restart") (list "restart" "start") .Values.maintenance }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  labels: {{- include "ordo.labels" (list . $component) | nindent 4 }}
  {{- if eq $component "restart" }}
  name: {{ $name }}-restart
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    # A failed job stays for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- else }}
  name: {{ trunc 48 $name }}-start-{{ list .Chart.Version .Release.Revision .Values | toJson | sha256sum | trunc 8 }}
  {{- end }}
spec:
  {{- include "ordo.job" (list . $component) | nindent 2 }}
      serviceAccountName: {{ $name }}-restart
      containers:
        - name: restart
          {{- include "ordo.container" . | nindent 10 }}
          command: {{ include "ordo.script" (list . "restart-nodes.sh") }}
          env:
            {{- include "ordo.clientVariables" . | nindent 12 }}
            - {name: API, value: "https://kubernetes.default.svc"}
            - {name: ACCOUNT, value: /etc/ordo-account}
            - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
            - {name: NAME, value: {{ quote $name }}}
            - {name: REPLICAS, value: {{ int .Values.replicas | quote }}}
            - {name: MAINTENANCE, value: {{ quote .Values.maintenance }}}
            - {name: MIN_READY_SECONDS, value: {{ int .Values.minReadySeconds | quote }}}
            - {name: TIMEOUT_SECONDS, value: {{ dig "timeoutSeconds" 1800 $restart | int | quote }}}
            - {name: ONLY_IDLE, value: {{ eq $component "start" | quote }}}
          resources: {{- include "ordo.toolResources" (list .Values.jobs "256Mi") | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: account, mountPath: /etc/ordo-account, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: client, mountPath: /etc/ordo-client, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- include "ordo.jobCredentials" . | nindent 8 }}
{{- end }}
{{- end }}
{{- end }}
