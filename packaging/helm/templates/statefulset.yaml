{{- $hub := eq .Values.role "hub" }}
{{- $scheme := empty .Values.config.https_port | ternary "HTTP" "HTTPS" }}
{{- $serving := "/healthz?js-server-only=true" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  {{- include "petiole.metadata" . | nindent 2 }}
spec:
  replicas: {{ ternary .Values.hub.nodes 1 $hub }}
  serviceName: {{ .Release.Name }}-pods
  # No node becomes ready alone, so all start at once. An update still takes one at a time.
  podManagementPolicy: Parallel
  # Without the partition, a deleted pod may return with the values from before an unfinished update.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels:
      {{- include "petiole.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "petiole.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # A changed configuration restarts the pods.
        checksum/config: {{ include "petiole.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # On SIGTERM the program hands over its streams, closes its links and writes a checkpoint.
      terminationGracePeriodSeconds: 90
      securityContext: {{ toJson .Values.podSecurityContext }}
      {{- range $field, $value := set (pick .Values "nodeSelector" "tolerations" "priorityClassName") "imagePullSecrets" .Values.image.pullSecrets }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if $hub }}
      {{- $pods := dict "matchLabels" (include "petiole.selector" . | fromYaml) | toJson }}
      affinity:
        podAntiAffinity:
          {{- if .Values.hub.separateMachines }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {{ $pods }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: {{ $pods }}
      {{- else if not .Values.config.hub }}
      # An edge captures nothing until it has joined, so it must not serve clients before.
      initContainers:
        - name: join
          {{- include "petiole.container" . | nindent 10 }}
          args: [join, --if-new, --token-file, /run/petiole/token, -c, /etc/petiole/edge.conf]
      {{- end }}
      containers:
        - name: {{ .Values.role }}
          {{- include "petiole.container" . | nindent 10 }}
          args: [-c, /etc/petiole/{{ .Values.role }}.conf]
          ports:
            - {name: nats, containerPort: 4222, protocol: TCP}
            - {name: monitor, containerPort: {{ .Values.config.https_port | default 8222 }}, protocol: TCP}
            {{- if $hub }}
            - {name: cluster, containerPort: 6222, protocol: TCP}
            - {name: edges-tcp, containerPort: 7423, protocol: TCP}
            - {name: edges-udp, containerPort: 7423, protocol: UDP}
            {{- end }}
          # Updates and evictions wait here until a node's replicas have caught up. A restart would
          # not speed that up, so the limit is a day.
          startupProbe:
            httpGet: {path: {{ ternary "/healthz" $serving $hub | quote }}, port: monitor, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 43200
          # These ignore streams and disks. One stream's trouble is the same on all nodes, and would
          # take them all out of the Services.
          readinessProbe:
            httpGet: {path: {{ quote $serving }}, port: monitor, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: {{ quote $serving }}, port: monitor, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
      volumes:
        - name: config
          configMap: {name: {{ .Release.Name | quote }}}
        - name: secret
          secret:
            secretName: {{ .Values.secret | default .Release.Name | quote }}
            defaultMode: 288 # 0440
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: store}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
