package cli

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/ops/admin"
	"petiole/sync/feed"
)

func TestStatusOfMQTT(t *testing.T) {
	st := &admin.Status{MQTT: &admin.MQTT{
		URL: "mqtt://127.0.0.1:1883", Sessions: 1, Queued: 3, Held: 2, Dropped: map[string]uint64{"queue_full": 4, "denied": 0},
		Longest:     []admin.Session{{Account: "A", ClientID: "panel", Queued: 3, ExpiresIn: time.Minute}},
		LastRefusal: &admin.MQTTRefusal{Time: time.Now(), ClientID: "press", Subject: "plant.7", Stream: "PLANT", Reason: "it is full"},
	}}
	has := func(wanted ...string) {
		t.Helper()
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
	if troubles := listTroubles(st); len(troubles) != 1 || troubles[0].Severe {
		t.Errorf("troubles: %+v", troubles)
	}
	st.Cluster = &admin.Cluster{}
	has("this node leads 1 persistent session", "cannot be counted")
	st.MQTT.Cluster = &admin.MQTTTotals{Sessions: 5, Queued: 7}
	has("the cluster has 5 persistent sessions with 7 queued")
}

func TestMQTTLossFailsTheCheckOnce(t *testing.T) {
	loss := &fleet.MQTTLoss{Msgs: 40, Last: time.Now(), Cause: "queue_full"}
	for _, attention := range [][]admin.Attention{nil, {{Edge: "shop", Advice: loss.Advice(loss.Last)}}} {
		list := listTroubles(&admin.Status{MQTT: &admin.MQTT{Loss: loss}, Attention: attention})
		if len(list) != 1 || !strings.Contains(list[0].Text, "40 acknowledged messages were dropped") {
			t.Errorf("the troubles are %+v, want the loss", list)
		}
	}
}

func TestImportWithUnknownSubjectsFailsTheCheck(t *testing.T) {
	st := &admin.Status{Imports: []feed.Status{{Stream: "JOBS", SubjectsUnknown: true}, {Stream: "OTHER"}}}
	if list := listTroubles(st); len(list) != 0 {
		t.Errorf("the troubles without MQTT are %+v", list)
	}
	st.MQTT = &admin.MQTT{}
	if list := listTroubles(st); len(list) != 1 || !strings.Contains(list[0].Text, "import JOBS has not learned its subjects") {
		t.Errorf("the troubles are %+v, want the import", list)
	}
}
