package deliver

import (
	"strconv"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
)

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

func TestMessagesWithoutQoSWaitForTheirSession(t *testing.T) {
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
		erp.Subscribe("plant/data/b", 0)
		w.sell("data.a", 1)
		receive(1, 1)
		w.sell("data.b", 2)
		receive(0, 2)

		erp.Disconnect()
		w.sell("data.b", 3) // the session wants no backlog of these
		w.sell("data.a", 4, 5)
		w.up.sent = 5
		w.up.send(1)
		time.Sleep(10 * time.Second)
		connect()
		for _, want := range []struct{ number, qos int }{{4, 1}, {5, 1}, {6, 2}} {
			if m := erp.Receive(); number(m.Payload) != want.number || int(m.QoS) != want.qos {
				w.T.Fatalf("got %+v, want %+v", m, want)
			}
		}
		erp.Quiet(5 * time.Second)
		w.well()
	})
}
