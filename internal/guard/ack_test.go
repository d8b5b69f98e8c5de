package guard

import "testing"

func TestLongAcks(t *testing.T) {
	for filter, want := range map[string]string{
		"$JS.ACK.S.>":           "$JS.ACK.*.*.S.*.*.*.*.*.>",
		"$JS.ACK.S.C.*.*.*.*.*": "$JS.ACK.*.*.S.C.*.*.*.*.>",
		"$JS.ACK.S.C":           "", "$JS.ACK.*.*.S.C.*.*.*.*.*": "", "orders.>": "",
	} {
		if got, ok := LongAcks(filter); got != want || ok != (want != "") {
			t.Errorf("%s: got %q, %v", filter, got, ok)
		}
	}
}

func TestPermitsOriginal(t *testing.T) {
	p := Permission{Deny: []string{"secret.>", "$JS.ACK.S.C.*.*.*.*.*"}}
	for subj, want := range map[string]bool{
		"$MQTT.rmsgs.secret.pin": false, "$MQTT.msgs.secret.pin": false, "$MQTT.msgs.open": true, "open": true,
		"$JS.ACK.d.h.S.C.1.2.3.4.5": false, "$JS.ACK.d.h.S.C.1.2.3.4.5.more": false, "$JS.ACK.d.h.S.D.1.2.3.4.5": true,
	} {
		if got := p.PermitsOriginal([]byte(subj), ""); got != want {
			t.Errorf("%s: permitted is %v", subj, got)
		}
	}
}
