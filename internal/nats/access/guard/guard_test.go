package guard

import "testing"

func TestClassify(t *testing.T) {
	seen := map[Class]bool{}
	for s, want := range map[string]Class{
		"": Ordinary, "a.$JS": Ordinary, "$JSON.a": Ordinary, "_INBOX.a": Ordinary, "_R_": Ordinary, "$MQTT.JSA.a": Ordinary,
		"$JS.API": API, "$JS.API.INFO": API, "$JS.shop.API.INFO": API,
		"$JS.ACK.API.c.1.1.1.1.0": Ack, "$JS.FC.API.c.1": FlowControl,
		"$JS.SNAPSHOT.ACK.s.1": Transfer, "$JS.PUSH.TO.API.a": Marker, "$JS.PUSH.API.INFO": API,
		"$JS": JetStream, "$JS.EVENT.ADVISORY.API": JetStream, "$JSC.R.a": JetStreamSync,
		"$KV.b.k": Bucket, "$O.b.C.a": Bucket, "$OBJ.b": Bucket,
		"$SYS.REQ.SERVER.PING": SystemRequest, "$SYS._INBOX.a.b": SystemInbox, "$SYS.ACCOUNT.A.CLAIMS.UPDATE": System,
		"$NRG.V.a": Raft, "$MQTT.rmsgs.a": MQTTStore, "$LDS.a": Loop,
		"_GR_.a.b.c": GatewayReply, "$GR.a": GatewayReply, "_PR_.a": LinkReply, "_R_.a.b": Response,
	} {
		if seen[want] = true; Classify(s) != want || Classify([]byte(s)) != want {
			t.Errorf("%q has the class %d, want %d", s, Classify(s), want)
		}
	}
	if len(seen) != int(Classes) {
		t.Errorf("the table has %d of %d classes", len(seen), Classes)
	}
}

func TestReplies(t *testing.T) {
	const link, gateway = "_PR_.UP.123456789012.", "_GR_.c.n."
	for _, tc := range []struct {
		reply, inner           string
		answerable, retainable bool
	}{
		{"a", "a", true, true},
		{"_PR_.a", "_PR_.a", true, true},
		{link + "a", "a", true, false},
		{"_PR_.ABCDEFGHIJKLMNO7.123456789012.a", "a", true, false},
		{"_PR_.ABCDEFGHIJKLMNO8.123456789012.a", "a", true, true},
		{gateway + link + "$KV.b.k", "$KV.b.k", false, false},
		{link + gateway + "$JS.ACK.s.c", "$JS.ACK.s.c", true, false},
		{"_R_.a.b", "_R_.a.b", true, false},
		{"$SYS.ACCOUNT.a", "$SYS.ACCOUNT.a", false, false},
	} {
		inner, answerable, retainable := Inner(tc.reply), ClassifyReply(tc.reply).Answerable(), Retainable(tc.reply)
		if inner != tc.inner || answerable != tc.answerable || retainable != tc.retainable {
			t.Errorf("%+v: got %q, %v, %v", tc, inner, answerable, retainable)
		}
	}
}

func TestPermission(t *testing.T) {
	p := Permission{Allow: []string{"a.>", "a.jobs w.*", "only q"}, Deny: []string{"a.secret", "a.x.* bad.>"}}
	for _, tc := range []struct {
		subj, queue                      string
		message, some, subscribe, partly bool
	}{
		{"a.b", "", true, true, true, false},
		{"b", "", false, false, false, false},
		{"a.secret", "q", false, false, false, false},
		{"a.*", "", true, true, true, true},
		{">", "", false, true, false, false},
		{"only", "", false, false, false, false},
		{"only", "q", true, true, true, false},
		{"a.jobs", "w.1", true, true, true, false},
		{"a.jobs", "other", true, true, false, false},
		{"a.x.1", "good", true, true, true, false},
		{"a.x.1", "bad.1", false, false, false, false},
		{"a.x.1", "bad..1", false, false, false, false},
	} {
		got := tc
		got.message, got.some = p.Permits([]byte(tc.subj), tc.queue), p.PermitsSome(tc.subj, tc.queue)
		if got.subscribe, got.partly = p.PermitsSubscription(tc.subj, tc.queue); got != tc {
			t.Errorf("got %+v, want %+v", got, tc)
		}
	}
}
