{{- /* Mistakes that values.schema.json cannot explain. This file renders nothing. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" .Release.Name) }}
  {{- fail "the release's name becomes a host name: begin it with a letter, and use at most 52 letters, digits and hyphens" }}
{{- end }}

{{- $fixed := list "listen" "host" "net" "port" "http" "http_port" "monitor_port" "https" "http_base_path" "store_dir" "jetstream.store_dir" }}
{{- if eq .Values.role "hub" }}
  {{- $fixed = concat $fixed (list "server_name" "edges.listen" "edges.host" "edges.port" "cluster.listen" "cluster.host" "cluster.port") }}
{{- end }}
{{- range $key, $value := .Values.config }}
  {{- $paths := list $key }}
  {{- if kindIs "map" $value }}
    {{- range keys $value }}{{ $paths = append $paths (printf "%s.%s" $key .) }}{{ end }}
  {{- else if has $key (list "jetstream" "authorization" "accounts" "edges" "cluster") }}
    {{- fail (printf "config.%s would replace the chart's block: give it keys, or remove it" $key) }}
  {{- end }}
  {{- range $paths }}
    {{- if has . $fixed }}
      {{- fail (printf "remove config.%s: the probes, Services and volumes depend on the chart's value" .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and (eq .Values.role "hub") .Values.hub.join }}
  {{- if .Values.config.gateway }}
    {{- fail "a hub with gateways is a region, and cannot join: remove hub.join or config.gateway" }}
  {{- end }}
  {{- range .Values.env }}
    {{- if eq .name "PETIOLE_JOIN" }}{{ fail "hub.join sets PETIOLE_JOIN from the Secret's key token: remove that variable from env" }}{{ end }}
  {{- end }}
{{- end }}

{{- /* An unknown variable would stay in quotes, and its name would be the password. */}}
{{- with regexFind `"(pass|password|token)": "\$[A-Za-z_]\w*"` (include "petiole.config" .) }}
  {{- fail (printf "config has %s, but env lacks that variable: add it, or write {file: /run/petiole/KEY}" .) }}
{{- end }}

{{- /* So would any other spelling of a variable. Hashes, such as $2a$11$..., have no brackets. */}}
{{- with regexFind `"(pass|password|token)": "([^"]*(\$[{(][A-Za-z_]|\{\{)[^"]*|%\w+%|\$env:\w+)"` (include "petiole.config" .) }}
  {{- fail "a password or token in config has a variable that nothing expands: write $NAME as the whole value, or {file: /run/petiole/KEY}" }}
{{- end }}

{{- with regexFind `\$(\{[A-Za-z_]\w*\}|\([A-Za-z_]\w*\))` (include "petiole.config" .) }}
  {{- fail (printf "config has %s, which nothing expands: write $NAME as the whole value" .) }}
{{- end }}

{{- /* YAML reads 042 as 34, and on as true. The typed text is gone by now. */}}
{{- $texts := "pass|password|token|user|username|no_auth_user|server_name|name|prefix|domain|account|stream|bucket|to|filter|table|schema|up|down|broadcast" }}
{{- $lists := "subjects|streams|accounts|allow|deny|publish|subscribe|server_tags|imports|read" }}
{{- with regexFind (printf `(?i)"(%s|%s)": (\[\s*("[^"]*",\s*)*)?(true|false|-?\d)` $texts $lists) (include "petiole.config" .) }}
  {{- fail (printf "config has a number or a boolean in %s, which YAML may have rewritten: put it in quotes, or use --set-string" (regexFind `"\w+"` .)) }}
{{- end }}

{{- /* YAML reads a key without a value as null, which the program reads as the word. An empty token asks for no login. */}}
{{- with regexFind `(?m)^ *("[^"]*": )?null,?$|"(pass|password|token)": ""` (include "petiole.config" .) }}
  {{- fail (printf "config has an empty value (%s): fill it in, or remove it" (trimAll " ," .)) }}
{{- end }}

{{- /* YAML rewrites keys too: the account NO becomes false, and 042 becomes 34. */}}
{{- range keys (.Values.config.accounts | default dict) }}
  {{- if regexMatch `^(true|false|-?(0|[1-9]\d*)([.e][\d.e+-]+)?)$` . }}
    {{- fail (printf "config has the account %s, a number or a boolean that YAML may have rewritten: put the name in quotes, and give a plain number a letter" .) }}
  {{- end }}
{{- end }}

{{- /* An unknown variable would be a subject, so a `deny` would deny nothing. */}}
{{- with regexFind `(?i)"(subjects|allow|deny|publish|subscribe|filter|up|down|broadcast)": (\[\s*("[^"]*",\s*|\$\w+,\s*)*)?"\$[A-Za-z_]\w*"` (include "petiole.config" .) }}
  {{- fail (printf "config has the subject %s, but env lacks that variable: add it" (regexFind `"\$\w+"$` .)) }}
{{- end }}

{{- /* An empty list removes the chart's user. Without another login, the program would admit every client. */}}
{{- with .Values.config.authorization }}
  {{- if and (hasKey . "users") (not .users) (not (regexMatch `"(user|username|nkey|token|operator)":` (include "petiole.config" $))) }}
    {{- fail "config.authorization.users is empty, so any client could connect without a login: add a user, or remove the key" }}
  {{- end }}
{{- end }}

{{- /* Unless the server applies a change, Helm merges ports by their number, which TCP and UDP share here. */}}
{{- $edges := printf "%s-edges" .Release.Name }}
{{- with and .Release.IsUpgrade (eq .Values.role "hub") (lookup "v1" "Service" .Release.Namespace $edges) }}
  {{- $want := $.Values.hub.service }}
  {{- $hasUDP := false }}
  {{- $moved := false }}
  {{- range .spec.ports }}
    {{- if has .name (list "edges-tcp" "edges-udp") }}
      {{- $hasUDP = or $hasUDP (eq .protocol "UDP") }}
      {{- $moved = or $moved (ne (int .port) (int $want.port)) (and $want.nodePort (ne (int .nodePort) (int $want.nodePort))) }}
    {{- end }}
  {{- end }}
  {{- $serverSide := false }}
  {{- range .metadata.managedFields }}
    {{- $serverSide = or $serverSide (and (eq .manager "helm") (eq .operation "Apply")) }}
  {{- end }}
  {{- $merges := or (not $serverSide) (hasPrefix "v3." $.Capabilities.HelmVersion.Version) }}
  {{- if and $merges (or (ne $hasUDP $want.udp) (and $hasUDP $moved)) }}
    {{- fail (printf "Helm cannot change ports that share a number: run `kubectl -n %s delete service %s`, and repeat the upgrade. The load balancer may get a new address" $.Release.Namespace $edges) }}
  {{- end }}
{{- end }}
