package admin

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/feed"
)

func TestMQTTLossFailsTheCheckOnce(t *testing.T) {
	loss := &fleet.MQTTLoss{Msgs: 40, Last: time.Now(), Cause: "queue_full"}
	for _, attention := range [][]Attention{nil, {{Edge: "shop", Advice: loss.Advice(loss.Last)}}} {
		list := (&Status{MQTT: &MQTT{Loss: loss}, Attention: attention}).Troubles()
		if len(list) != 1 || !strings.Contains(list[0].Text, "40 acknowledged messages were dropped") {
			t.Errorf("the troubles are %+v, want the loss", list)
		}
	}
}

func TestImportWithUnknownSubjectsFailsTheCheck(t *testing.T) {
	st := &Status{Imports: []feed.Status{{Stream: "JOBS", SubjectsUnknown: true}, {Stream: "OTHER"}}}
	if list := st.Troubles(); len(list) != 0 {
		t.Errorf("the troubles without MQTT are %+v", list)
	}
	st.MQTT = &MQTT{}
	if list := st.Troubles(); len(list) != 1 || !strings.Contains(list[0].Text, "import JOBS has not learned its subjects") {
		t.Errorf("the troubles are %+v, want the import", list)
	}
}
