package tester

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"text/template"

	"github.com/synadia-io/orbit.go/ntf/api"
)

// slots lists the configuration blocks for which a request may supply text. The value is true if
// the block needs a port of its own.
var slots = map[string]bool{
	"accounts": false, "system_account": false, "authorization": false, "tls": false,
	"websocket": true, "mqtt": true, "leafnode": true, "jetstream": false, "top": false,
}

// scope holds the values that a request's configuration templates can use. The field names are
// fixed by the tester protocol.
type scope struct {
	ServerName, ShortID, InstanceID string
	ServerIndex                     int
	ServerDir, StoreDir, LogFile    string
	Host, AdvertiseHost             string
	ClientPort                      int
	JetStream                       bool

	ClusterName               string
	ClusterIndex, ClusterPort int
	Routes                    []string
	ClusterSize               int

	Clusters    []string
	GatewayPort int
	Gateways    map[string][]string

	Description, Kind string
	Ports             map[string]int
	// Snippets maps the name of a configuration block to the file with its text, relative to the
	// configuration file.
	Snippets   map[string]string
	TLSInclude string
	TLS        *tlsFiles
}

type tlsFiles struct{ CAFile, CertFile, KeyFile string }

// main is the default template of a server's configuration. It has the accounts that the tester
// protocol specifies, and includes each configuration block for which the request supplied text.
var main = `{{define "slot"}}{{if .}}include "{{.}}"{{end}}{{end -}}
{{template "slot" .Snippets.top}}
server_name: "{{.ServerName}}"
host: "127.0.0.1"
port: {{.ClientPort}}
client_advertise: "{{.AdvertiseHost}}:{{.ClientPort}}"
log_file: "{{.LogFile}}"
{{if .JetStream}}jetstream {
  enabled: true
  store_dir: "{{.StoreDir}}"
  {{template "slot" .Snippets.jetstream}}
}{{end}}
{{if .ClusterName}}cluster {
  name: "{{.ClusterName}}"
  host: "127.0.0.1"
  port: {{.ClusterPort}}
  no_advertise: {{eq .Kind "server"}}
  routes: [ {{range $i, $r := .Routes}}{{if $i}}, {{end}}"nats://{{$r}}"{{end}} ]
}{{end}}
{{template "slot" .Snippets.tls}}
{{template "slot" .TLSInclude}}
{{template "slot" .Snippets.websocket}}
{{template "slot" .Snippets.mqtt}}
{{template "slot" .Snippets.leafnode}}
{{if .Snippets.system_account}}{{template "slot" .Snippets.system_account}}{{else}}system_account: "$SYS"{{end}}
{{if .Snippets.authorization}}{{template "slot" .Snippets.authorization}}{{else}}no_auth_user: user1{{end}}
{{if .Snippets.accounts}}{{template "slot" .Snippets.accounts}}{{else}}accounts {
{{- range $i, $n := users}}
  USERS{{$n}} { users: [ { user: "user{{$n}}", pass: "password" } ], jetstream: {{$.JetStream}} }{{end}}
  $SYS { users: [ { user: "system", pass: "password" } ] }
}{{end}}
`

var functions = template.FuncMap{
	"hostport": func(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) },
	"users":    func() []int { return []int{1, 2, 3, 4, 5} },
}

func render(name, text string, s *scope) ([]byte, error) {
	t, err := template.New(name).Funcs(functions).Parse(text)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	if err := t.Execute(&out, s); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// write writes the server's configuration file.
func (s *server) write(snippets map[string]string, text string) error {
	sc := s.scope
	sc.Snippets = map[string]string{}
	dir := filepath.Join(s.dir, "snippets")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	put := func(name string, text []byte) (string, error) {
		path := filepath.Join("snippets", name+".conf")
		// Begin with a comment line, because an empty file is not a valid configuration.
		return path, os.WriteFile(filepath.Join(s.dir, path), append([]byte("# "+name+"\n"), text...), 0o600)
	}
	for name, body := range snippets {
		if _, known := slots[name]; !known {
			return fmt.Errorf("unknown snippet %q", name)
		}
		if name == "jetstream" && !sc.JetStream {
			return fmt.Errorf("a jetstream snippet for a server without JetStream")
		}
		out, err := render(name, body, &sc)
		if err != nil {
			return fmt.Errorf("snippet %s: %w", name, err)
		}
		if sc.Snippets[name], err = put(name, out); err != nil {
			return err
		}
	}
	if c := s.inst.tls; c != nil {
		var err error
		if sc.TLSInclude, err = put("generated_tls", []byte(c.block())); err != nil {
			return err
		}
	}
	if text == "" {
		text = main
	}
	out, err := render("configuration", text, &sc)
	if err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	return os.WriteFile(s.conf, out, 0o600)
}

// update rewrites the configuration file. The ports stay the same.
func (s *server) update(req api.UpdateServerRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, port := range slots {
		_, now := req.Snippets[name]
		if _, before := s.listeners[name]; port && now != before {
			return fmt.Errorf("snippet %s cannot come or go with an update", name)
		}
	}
	if req.TLSTimeout != nil {
		if s.inst.tls == nil {
			return fmt.Errorf("server %s has no generated TLS", s.name)
		}
		s.inst.tls.options.Timeout = *req.TLSTimeout
	}
	return s.write(req.Snippets, req.Template)
}
