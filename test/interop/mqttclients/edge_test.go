package mqttclients

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/test/faults/rig"
)

var (
	edgeFlag = flag.String("edge", "", "edge binary (default: built from this repository)")
	scripts  = flag.Bool("scripts", false, "also run the clients for Python and Node.js; needs python3-paho-mqtt and npm ci")
)

// patience is the timeout for events that a test expects.
const patience = time.Minute

// edge is a running edge with the ports for MQTT and WebSocket.
type edge struct {
	*rig.Site
	mqttPort, wsPort string
	// cert is the file with the certificate of the MQTT port. It is empty without TLS.
	cert string
}

func TestClients(t *testing.T) {
	programs := rig.Programs{Edge: *edgeFlag}
	check(t, programs.Missing(t.Context(), t.TempDir(), false))
	plain, secure := startEdge(t, programs, false, ""), startEdge(t, programs, true, "")
	run := func(name string, test func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
	if _, err := exec.LookPath("mosquitto_pub"); err != nil && !*scripts {
		t.Log("mosquitto's clients are not tested; install mosquitto-clients")
	} else {
		for _, version := range []string{"mqttv31", "mqttv311", "mqttv5"} {
			run("mosquitto "+version, func(t *testing.T) { mosquitto(t, plain, version) })
		}
		run("mosquitto TLS", func(t *testing.T) { mosquitto(t, secure, "mqttv5") })
	}
	if _, err := exec.LookPath("mosquitto"); err != nil {
		t.Log("mosquitto's files are not tested; install mosquitto")
	} else {
		run("mosquitto's files", func(t *testing.T) { sameRights(t, programs) })
		run("mosquitto's certificates", func(t *testing.T) { certificateNames(t, programs) })
		compareScenarios(run, programs)
	}
	run("Paho 3.1", func(t *testing.T) { paho3(t, plain, "tcp://127.0.0.1:"+plain.mqttPort, 3) })
	run("Paho 3.1.1 TLS", func(t *testing.T) { paho3(t, secure, "ssl://127.0.0.1:"+secure.mqttPort, 4) })
	run("Paho 3.1.1 WebSocket", func(t *testing.T) { paho3(t, plain, "ws://127.0.0.1:"+plain.wsPort, 4) })
	run("Paho 5", func(t *testing.T) { paho5(t, plain) })
	for _, v := range []packet.Version{packet.V311, packet.V5} {
		run("WebSocket frames "+v.String(), func(t *testing.T) { webSocketRules(t, plain, v) })
	}
	run("bearer JWT", func(t *testing.T) { bearerJWT(t, programs) })
	run("auth callout", func(t *testing.T) { authCallout(t, programs) })
	run("subjects", func(t *testing.T) { sameSubjects(t, programs) })
	if *scripts {
		run("Python", func(t *testing.T) { plain.script(t, "/usr/bin/python3", "paho_test.py") })
		run("Node.js", func(t *testing.T) { plain.script(t, "node", "clients.test.js") })
	}
}

func freePort(t *testing.T) string {
	n, err := rig.FreePort()
	check(t, err)
	return strconv.Itoa(n)
}

// startEdge starts an edge whose configuration ends with the text in more.
func startEdge(t *testing.T, programs rig.Programs, withTLS bool, more string) *edge {
	e := &edge{Site: &rig.Site{Dir: t.TempDir(), Programs: programs}, mqttPort: freePort(t), wsPort: freePort(t)}
	check(t, e.Prepare())
	var tlsBlock string
	if withTLS {
		cert, key, _, err := rig.Certificate(e.Dir, "mqtt")
		check(t, err)
		e.cert, tlsBlock = cert, fmt.Sprintf("tls { cert_file: %q, key_file: %q, timeout: 60 }", cert, key)
	}
	check(t, e.WriteEdgeConfig(fmt.Sprintf(`websocket { listen: "127.0.0.1:%s", no_tls: true, handshake_timeout: "1m" }
mqtt { listen: "127.0.0.1:%s", js_api_timeout: "1m", ack_wait: "10m", %s }
%s
`, e.wsPort, e.mqttPort, tlsBlock, more)))
	check(t, e.StartEdge())
	t.Cleanup(func() {
		if err := e.Edge.Stop(rig.StopTimeout); err != nil || t.Failed() {
			t.Errorf("the edge stopped with %v; its log:\n%s", err, e.Edge.Log(3000))
		}
	})
	return e
}

// urls returns the addresses of MQTT without TLS, as Paho takes them.
func (e *edge) urls() (tcp, ws string) {
	return "tcp://127.0.0.1:" + e.mqttPort, "ws://127.0.0.1:" + e.wsPort
}

// trust returns the TLS settings for the MQTT port, or nil.
func (e *edge) trust(t *testing.T) *tls.Config {
	if e.cert == "" {
		return nil
	}
	pem, err := os.ReadFile(e.cert)
	check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots}
}

// script runs a program that tests the edge by itself.
func (e *edge) script(t *testing.T, interpreter, file string) {
	cmd := exec.CommandContext(t.Context(), interpreter, file)
	cmd.Env = append(os.Environ(), "MQTT_PORT="+e.mqttPort, "WS_PORT="+e.wsPort)
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	check(t, err)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s is %+v, want %+v", what, got, want)
	}
}

// next returns the next value from a client's callback.
func next[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		t.Fatal("no message has arrived")
	}
	return value
}
