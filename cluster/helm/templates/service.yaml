apiVersion: v1
kind: Service
metadata:
  name: {{ include "ordo.name" . }}
  labels: {{- include "ordo.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  # A node becomes ready only after the others have reached it by its name.
  publishNotReadyAddresses: true
  selector: {{- include "ordo.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: public, port: 7400, targetPort: public}
    - {name: peer, port: 7401, targetPort: peer}
    - {name: http, port: 7402, targetPort: http}
