package monitor_test

import (
	"testing"

	"github.com/nats-io/nats.go"
)

// The documents about accounts, clients and subscriptions match nats-server's.
func TestAccountRequests(t *testing.T) {
	s, r := start(t, factory), record(t, "accounts")
	plc := s.connect("plc")
	if _, err := plc.QueueSubscribe("stop.*", "stoppers", func(*nats.Msg) {}); err != nil {
		t.Fatal(err)
	}
	if err := plc.Flush(); err != nil {
		t.Fatal(err)
	}
	r.questions(s, s.sys, "sys", `
		SERVER.PING.ACCOUNTZ
		SERVER.PING.ACCOUNTZ {"account":"NONE"}
		SERVER.PING.CONNZ {"auth":true}
		SERVER.PING.CONNZ {"acc":"LINE","auth":true,"subscriptions":true}
		SERVER.PING.CONNZ {"filter_subject":"stop.1"}
		SERVER.PING.CONNZ {"filter_subject":"stop.1","acc":"LINE"}
		SERVER.PING.CONNZ {"sort":"size"}
		SERVER.PING.SUBSZ
		SERVER.PING.SUBSZ {"subscriptions":true,"test":"stop.1"}
		SERVER.PING.SUBSZ {"subscriptions":true,"test":"stop.*"}
		ACCOUNT.LINE.CONNZ {"auth":true}
		ACCOUNT.LINE.SUBSZ {"test":"stop.1"}
		ACCOUNT.LINE.STATZ
		ACCOUNT.LINE.CONNS
		ACCOUNT.LINE.CONNS {"acc":"OFFICE"}
		ACCOUNT.OFFICE.STATZ
		ACCOUNT.OFFICE.STATZ {"include_unused":true}
		ACCOUNT.OFFICE.CONNS
		ACCOUNT.NONE.INFO
		ACCOUNT.NONE.STATZ
		ACCOUNT.PING.STATZ
		ACCOUNT.PING.STATZ {"accounts":["LINE","OFFICE","NONE"]}
		USER.INFO`)
	// nats-server's field "total" also counts the connections that the request's filter leaves out.
	r.questions(s, s.sys, "sys", `SERVER.PING.CONNZ {"user":"plc","subscriptions_detail":true}`, func(doc map[string]any) {
		delete(doc["data"].(map[string]any), "total")
	})
	// nats-server also lists its own imports and exports.
	r.questions(s, s.sys, "sys", `
		SERVER.PING.ACCOUNTZ {"account":"LINE"}
		ACCOUNT.LINE.INFO
		ACCOUNT.OFFICE.INFO
		ACCOUNT.SYS.INFO`, withoutOwn)
}

// withoutOwn removes nats-server's built-in imports from and exports to the system account.
func withoutOwn(doc map[string]any) {
	data, ok := doc["data"].(map[string]any)
	if !ok {
		return
	}
	if detail, ok := data["account_detail"].(map[string]any); ok {
		data = detail
	}
	for _, kind := range []string{"imports", "exports"} {
		var kept []any
		all, _ := data[kind].([]any)
		for _, v := range all {
			if v := v.(map[string]any); v["account"] != "SYS" && data["account_name"] != "SYS" {
				kept = append(kept, v)
			}
		}
		data[kind] = kept
		if len(kept) == 0 {
			delete(data, kind)
		}
	}
}
