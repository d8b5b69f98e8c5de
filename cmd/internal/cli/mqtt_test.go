package cli

import (
	"strings"
	"testing"
	"time"

	"petiole/node/ops/admin"
)

func TestStatusOfMQTT(t *testing.T) {
	st := &admin.Status{MQTT: &admin.MQTT{
		URL: "mqtt://127.0.0.1:1883", Sessions: 1, Queued: 3, Held: 2, Dropped: map[string]uint64{"queue_full": 4, "denied": 0},
		Longest:     []admin.Session{{Account: "A", ClientID: "panel", Queued: 3, ExpiresIn: time.Minute}},
		LastRefusal: &admin.MQTTRefusal{Time: time.Now(), ClientID: "press", Subject: "plant.7", Stream: "PLANT", Reason: "it is full"},
	}}
	has := func(wanted ...string) {
		t.Helper()
		st.Conditions = st.PartConditions()
		var out strings.Builder
		if err := writeStatus(&out, st); err != nil {
			t.Fatal(err)
		}
		for _, want := range wanted {
			if !strings.Contains(out.String(), want) {
				t.Errorf("the status lacks %q:\n%s", want, &out)
			}
		}
	}
	has("0 connected, 1 persistent session, 3 queued", "3 messages for panel in account A, offline, expires in 1m0s", "  4 queue full\n",
		"2 MQTT messages cannot be acknowledged", "plant.7 from press, by stream PLANT: it is full")
	if troubles := st.Troubles(); len(troubles) != 1 || troubles[0].Severe {
		t.Errorf("troubles: %+v", troubles)
	}
	st.MQTT.LockedOut = &admin.MQTTRefusal{ClientID: "till", Reason: "too many sessions"}
	has("MQTT client till is refused: too many sessions")
	st.Cluster = &admin.Cluster{}
	has("this node leads 1 persistent session", "cannot be counted")
	st.MQTT.Cluster = &admin.MQTTTotals{Sessions: 5, Queued: 7}
	has("the cluster has 5 persistent sessions with 7 queued")
}
