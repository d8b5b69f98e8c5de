package deliver

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/health"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
)

const withQoS1 = withMQTT + `deliver: [{ stream: DATA, subjects: "*.data.>", qos: 1 }]` + "\n"

// sell publishes numbers as a NATS till does, without a QoS.
func (w *world) sell(subject string, numbers ...int) {
	w.T.Helper()
	till := w.jetStream(w.edge)
	for _, n := range numbers {
		_, err := till.Publish(subject, []byte(strconv.Itoa(n)))
		w.Must("sell", err)
	}
	time.Sleep(10 * time.Second)
}

// wantUnqueued checks the note of the stream's leader. An empty client means that it has none.
func (w *world) wantUnqueued(client string) {
	w.T.Helper()
	time.Sleep(10 * time.Second)
	st, err := w.leader("DATA").Status()
	w.Must("status", err)
	notes := st.Conditions.Filter(func(c health.Condition) bool { return c.Code == health.DeliveryUnqueued })
	named := len(notes) == 1 && strings.Contains(notes[0].Text, fmt.Sprintf("%q", client))
	if client == "" && len(notes) > 0 || client != "" && !named {
		w.T.Fatalf("the notes are %+v, want one for %q", notes, client)
	}
}

func TestMessagesWithoutQoS(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		var erp *mqtttest.Client
		connect := func() {
			conn, err := w.hubs[len(w.hubs)-1].Dial(1883)
			w.Must("dial", err)
			erp = mqtttest.Dial(w.T, conn, packet.V311, mqtttest.Connect{ClientID: "erp", Resume: true})
		}
		receive := func(qos uint8, numbers ...int) {
			w.T.Helper()
			for _, want := range numbers {
				if m := erp.Receive(); number(m.Payload) != want || m.QoS != qos {
					w.T.Fatalf("got %+v, want %d at QoS %d", m, want, qos)
				}
			}
			erp.Quiet(5 * time.Second)
		}
		connect()
		erp.Subscribe("plant/data/a", 2)
		w.sell("data.a", 1)
		receive(0, 1)
		w.wantUnqueued("")

		erp.Disconnect()
		w.sell("data.b", 2) // not for this session
		w.wantUnqueued("")
		w.sell("data.a", 3)
		w.sell("data.b", 4)
		w.wantUnqueued("erp")
		w.well()
		connect()
		receive(0)
		w.wantUnqueued("")

		erp.Disconnect()
		w.sell("data.a", 5)
		w.wantUnqueued("erp")
		w.reload(withQoS1, w.hubs...)
		w.wantUnqueued("")
		w.sell("data.a", 6, 7)
		w.up.sent = 7
		w.up.send(1)
		w.wantUnqueued("")
		connect()
		for _, want := range []struct{ number, qos int }{{6, 1}, {7, 1}, {8, 2}} {
			if m := erp.Receive(); number(m.Payload) != want.number || int(m.QoS) != want.qos {
				w.T.Fatalf("got %+v, want %+v", m, want)
			}
		}
		w.well()
	})
}

func TestNodesDifferInQoS(t *testing.T) {
	run(t, 1, 3, func(w *world) {
		w.join(recipe())
		leader := w.leader("DATA")
		w.reload(withQoS1, leader)
		w.sell("data.a", 1)
		time.Sleep(7 * time.Minute)
		w.shows(leader, health.DeliveryFailing, "has another `deliver`")
	})
}
