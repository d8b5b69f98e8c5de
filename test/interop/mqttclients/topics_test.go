package mqttclients

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// sameSubjects checks that the edge maps topics to the subjects that nats-server maps them to. It
// tries every topic of up to five letters, dots and slashes.
func sameSubjects(t *testing.T, own rig.Programs) {
	topics := []string{"a", ".", "/"}
	for i := 0; len(topics[i]) < 5; i++ {
		topics = append(topics, topics[i]+"a", topics[i]+".", topics[i]+"/")
	}
	topics = append(topics, "spBv1.0/g/NDATA/n", "Küche/温度", "a*/b>", "a/20b", "$x/y")

	e := startEdge(t, own, false, "")
	tcp, _ := e.urls()
	got := subjectsOf(t, topics, tcp, e.EdgeURL())
	mqttAddr, natsAddr := startNatsServer(t)
	for i, want := range subjectsOf(t, topics, "tcp://"+mqttAddr, "nats://"+natsAddr) {
		if got[i] != want {
			t.Errorf("the subject of %q is %q, but %q with nats-server", topics[i], got[i], want)
		}
	}
}

func startNatsServer(t *testing.T) (mqttAddr, natsAddr string) {
	program, err := rig.Peer(t.Context(), "nats-server")
	check(t, err)
	dir := t.TempDir()
	mqttAddr, natsAddr = "127.0.0.1:"+freePort(t), "127.0.0.1:"+freePort(t)
	conf, err := rig.WriteFile(dir, "nats.conf", fmt.Sprintf("listen: %q\nserver_name: peer\njetstream { store_dir: %q }\nauthorization { timeout: 60 }\n"+
		"mqtt { listen: %q, js_api_timeout: \"1m\" }\n", natsAddr, dir, mqttAddr))
	check(t, err)
	server, err := rig.Start("nats-server", filepath.Join(dir, "log"), program, "-c", conf)
	check(t, err)
	t.Cleanup(server.Kill)
	check(t, rig.WaitReady(server, natsAddr, patience)) // nats-server opens this port last
	return mqttAddr, natsAddr
}

// subjectsOf publishes to each topic, and returns the subjects that a NATS client sees.
func subjectsOf(t *testing.T, topics []string, mqttURL, natsURL string) (subjects []string) {
	const mark = "topic "
	nc, err := nats.Connect(natsURL, nats.Timeout(patience))
	check(t, err)
	defer nc.Close()
	all, err := nc.SubscribeSync(">")
	check(t, err)
	check(t, nc.FlushTimeout(patience))
	client := mqtt.NewClient(mqtt.NewClientOptions().AddBroker(mqttURL).SetAutoReconnect(false).SetConnectTimeout(patience))
	token := client.Connect()
	next(t, token.Done())
	check(t, token.Error())
	defer client.Disconnect(0)
	for _, topic := range topics {
		client.Publish(topic, 0, false, mark+topic)
	}
	for len(subjects) < len(topics) {
		m, err := all.NextMsg(patience)
		check(t, err)
		if topic, ours := strings.CutPrefix(string(m.Data), mark); ours {
			equal(t, "the next topic from "+natsURL, topic, topics[len(subjects)])
			subjects = append(subjects, m.Subject)
		}
	}
	return subjects
}
