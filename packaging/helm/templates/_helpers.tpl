{{/* The labels that select the release's pods. Kubernetes refuses a change of them. */}}
{{- define "petiole.selector" -}}
app.kubernetes.io/name: petiole
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: {{ .Values.role }}
{{- end }}

{{/* What the metadata of all objects has in common. */}}
{{- define "petiole.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "petiole.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "petiole.container" -}}
{{- $repository := required "set image.repository to where you have pushed the image from packaging/Containerfile" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
command: [/petiole-{{ .Values.role }}]
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
resources: {{ toJson .Values.resources }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- if and (eq .Values.role "hub") .Values.hub.join }}
  # A cluster joins while it runs, so an init container cannot do that.
  - name: PETIOLE_JOIN
    valueFrom: {secretKeyRef: {name: {{ .Values.secret | default .Release.Name | quote }}, key: token}}
  {{- end }}
  {{- range .Values.env }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - {name: store, mountPath: /var/lib/petiole}
  - {name: config, mountPath: /etc/petiole, readOnly: true}
  - {name: secret, mountPath: /run/petiole, readOnly: true}
  {{- range .Values.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
