package admin

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/imports"
)

func TestMQTTLossFailsTheCheck(t *testing.T) {
	loss := &fleet.MQTTLoss{Msgs: 40, Last: time.Now(), Cause: "queue_full"}
	list := TroublesOf((&Status{MQTT: &MQTT{Loss: loss}}).PartConditions())
	if len(list) != 1 || !strings.Contains(list[0].Text, "40 acknowledged messages were dropped") {
		t.Errorf("the troubles are %+v, want the loss", list)
	}
}

func TestImportWithUnknownSubjectsFailsTheCheck(t *testing.T) {
	st := &Status{Imports: []imports.Status{{Stream: "JOBS", SubjectsUnknown: true}, {Stream: "OTHER"}}}
	if list := TroublesOf(st.PartConditions()); len(list) != 0 {
		t.Errorf("the troubles without MQTT are %+v", list)
	}
	st.MQTT = &MQTT{}
	if list := TroublesOf(st.PartConditions()); len(list) != 1 || !strings.Contains(list[0].Text, "import JOBS has not learned its subjects") {
		t.Errorf("the troubles are %+v, want the import", list)
	}
}
