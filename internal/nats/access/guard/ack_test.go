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

func TestDenialsOfTopicsForbidRestoringRetainedMessages(t *testing.T) {
	for deny, want := range map[string]bool{
		"door.>": false, "*.front": false, "$door": false, "$SYS.>": true, "$JS.API.STREAM.DELETE.*": true, "$KV.>": true, "door.> workers": true,
	} {
		p := Permission{Deny: []string{deny}}
		for _, subj := range []string{"$JS.API.STREAM.RESTORE.$MQTT_rmsgs", "$JS.hub.API.STREAM.RESTORE.$MQTT_rmsgs"} {
			if got := p.PermitsOriginal([]byte(subj), ""); got != want {
				t.Errorf("deny %s: %s is permitted: %v", deny, subj, got)
			}
		}
		if !p.PermitsOriginal([]byte("$JS.API.STREAM.RESTORE.ORDERS"), "") {
			t.Errorf("deny %s forbids the restore of another stream", deny)
		}
	}
}

func TestPermitsLinkAck(t *testing.T) {
	p := Permission{Allow: []string{"$JS.ACK.S.C.>"}, Deny: []string{"$JS.ACK.far.>"}}
	for subj, want := range map[string]bool{
		"$JS.ACK.hub.3tagtagtagta.S.C.1.2.3.4.5": true,
		"$JS.ACK.hub.3tagtagtagta.S.D.1.2.3.4.5": false,
		"$JS.ACK.far.3tagtagtagta.S.C.1.2.3.4.5": false,
		"$JS.ACK.hub.acchash8.S.C.1.2.3.4.5":     false,
	} {
		if got := p.PermitsLinkAck([]byte(subj)); got != want {
			t.Errorf("%s: permitted is %v", subj, got)
		}
	}
}

func TestAppendUnscopedAck(t *testing.T) {
	const rest = "S.C.1.2.3.4.5"
	own := AckPrefix + AckScope("shop", "$G") + rest
	for name, c := range map[string]struct{ reply, domain, want string }{
		"own":               {own, "shop", AckPrefix + rest},
		"without a domain":  {AckPrefix + AckScope("", "A") + rest, "", AckPrefix + rest},
		"behind a gateway":  {GatewayPrefix + "c.n." + own, "shop", GatewayPrefix + "c.n." + AckPrefix + rest},
		"behind a link":     {LinkPrefix + "id.tag." + own, "shop", ""},
		"of another domain": {own, "hub", ""},
		"of a leaf node":    {AckPrefix + "shop.TWELVELETTER." + rest, "shop", ""},
		"short, and alike":  {AckPrefix + "shop.consumer.1.2.3.4.5", "shop", ""},
		"an inbox":          {"_INBOX.a", "shop", ""},
		"none":              {"", "", ""},
	} {
		got, ok := AppendUnscopedAck(nil, []byte(c.reply), c.domain)
		if ok != (c.want != "") || ok && string(got) != c.want {
			t.Errorf("%s: got %q, %v", name, got, ok)
		}
	}
}
