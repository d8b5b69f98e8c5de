package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	edgeName = "edge"
	natsName = "nats-server"
)

// answerTimeout bounds the wait for an immediate response. It allows for a busy machine.
const answerTimeout = 10 * time.Second

// peer is one of the two compared servers, together with the client that runs the steps against it.
type peer struct {
	name   string
	binary string
	dir    string
	port   int
	proc   *rig.Process
	nc     *nats.Conn
	mail   mail
	seen   memory
	// stretch is the factor by which the expiry of short pull requests is multiplied. It is copied
	// from pair.pace.
	stretch int
}

// startPeer starts the server on an empty store below dir.
func startPeer(name, binary, dir string) (*peer, error) {
	p := &peer{name: name, binary: binary, dir: filepath.Join(dir, name)}
	if err := os.MkdirAll(p.dir, 0o755); err != nil {
		return nil, err
	}
	var err error
	if p.port, err = rig.FreePort(); err != nil {
		return nil, err
	}
	if _, err = rig.WriteFile(p.dir, "server.conf", fmt.Sprintf(
		"listen: %q\nserver_name: compare\njetstream {\n  store_dir: %q\n}\n", rig.Addr(p.port), filepath.Join(p.dir, "js"))); err != nil {
		return nil, err
	}
	if err := p.start(); err != nil {
		return nil, err
	}
	p.nc, err = nats.Connect("nats://"+rig.Addr(p.port), nats.MaxReconnects(-1),
		nats.ReconnectWait(2*time.Millisecond), nats.ReconnectJitter(0, 0), nats.ReconnectBufSize(-1))
	if err == nil {
		err = p.awaitJetStream()
	}
	if err == nil {
		err = p.listen()
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *peer) start() (err error) {
	p.proc, err = rig.Start(p.name, filepath.Join(p.dir, "log"), p.binary, "-c", filepath.Join(p.dir, "server.conf"))
	if err != nil {
		return err
	}
	if err := rig.WaitReady(p.proc, rig.Addr(p.port), rig.StartTimeout); err != nil {
		p.proc.Kill()
		return err
	}
	return nil
}

// awaitJetStream returns when the client is connected and JetStream serves it.
func (p *peer) awaitJetStream() error {
	var last error
	for end := time.Now().Add(rig.StartTimeout); time.Now().Before(end); time.Sleep(pollInterval) {
		if !p.nc.IsConnected() {
			continue
		}
		answer := p.request("INFO", nil)
		if last = answer.err(); last == nil {
			return nil
		}
	}
	return fmt.Errorf("JetStream of %s does not answer: %w", p.name, errors.Join(last, p.nc.LastError()))
}

// restart kills the server or stops it cleanly, and starts it on the same store.
func (p *peer) restart(kill bool) error {
	if kill {
		p.proc.Kill()
	} else if err := p.proc.Stop(rig.StopTimeout); err != nil && p.name == edgeName {
		return err // only the edge's exit status is checked, because nats-server exits with 1
	}
	if err := p.start(); err != nil {
		return err
	}
	return p.awaitJetStream()
}

func (p *peer) close() {
	if p.nc != nil {
		p.nc.Close()
	}
	p.proc.Kill()
}

// object is a JSON object.
type object = map[string]any

// answer is a decoded response of the JetStream API.
type answer object

// request sends a request to the JetStream API. A body of type []byte is sent unchanged, and any
// other as JSON.
func (p *peer) request(subject string, body any) answer {
	data, raw := body.([]byte)
	if !raw && body != nil {
		data = []byte(text(body))
	}
	m, err := p.nc.Request("$JS.API."+subject, data, answerTimeout)
	if err != nil {
		return answer{"failed": err.Error()}
	}
	var a answer
	if err := json.Unmarshal(m.Data, &a); err != nil {
		return answer{"failed": string(m.Data)}
	}
	return a
}

// err returns the response's error, with its code and description.
func (a answer) err() error {
	if f, ok := a["failed"]; ok {
		return fmt.Errorf("failed: %v", f)
	}
	if e, ok := a["error"].(object); ok {
		if s, _ := e["description"].(string); strings.HasPrefix(s, "invalid JSON: ") {
			e["description"] = "invalid JSON" // the rest of the text depends on the JSON decoder
		}
		return fmt.Errorf("error %v: %v", e["err_code"], e["description"])
	}
	return nil
}

// part returns the JSON object in the response's field name.
func (a answer) part(name string) object {
	o, _ := a[name].(object)
	return o
}

// text returns v as JSON, with sorted keys.
func text(v any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err.Error()
	}
	return strings.TrimSpace(b.String())
}
