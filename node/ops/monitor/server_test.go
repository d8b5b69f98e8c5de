package monitor_test

import (
	"testing"

	"petiole/internal/testkit/testwait"
)

const factory = `
system_account: SYS
accounts {
  SYS { users: [ { user: sys, password: p } ] }
  LINE {
    users: [ { user: plc, password: p } ]
    exports: [ { service: "stop.*" }, { stream: "state.>", accounts: [ OFFICE ] } ]
    mappings { "old.*": "new.$1" }
  }
  OFFICE {
    users: [ { user: boss, password: p } ]
    imports: [ { service: { account: LINE, subject: "stop.1" }, to: halt }, { stream: { account: LINE, subject: "state.>" }, prefix: line } ]
  }
}
`

// Only the system account gets responses to server requests, and they match nats-server's.
func TestServerRequests(t *testing.T) {
	s, r := start(t, factory), record(t, "server")
	const lines = `
		SERVER.PING
		SERVER.PING x
		SERVER.PING {"server_name":"other"}
		SERVER.PING.IDZ
		SERVER.PING.STATSZ {"server_name":"ma"}
		SERVER.PING.VARZ
		SERVER.PING.VARZ x
		SERVER.PING.VARZ {"server_name":"ma"}
		SERVER.PING.VARZ {"server_name":"ma","exact_match":true}
		SERVER.PING.VARZ {"cluster":"c"}
		SERVER.PING.VARZ {"tags":["t"]}
		SERVER.PING.ROUTEZ
		SERVER.PING.GATEWAYZ
		SERVER.PING.LEAFZ
		ACCOUNT.LINE.LEAFZ
		SERVER.ID.IDZ
		SERVER.ID.STATSZ
		SERVER.ID.VARZ
		SERVER.ID.KICK {"cid":9999}
		SERVER.ID.KICK
		SERVER.ID.LDM {"cid":9999}
		SERVER.ID.LDM x`
	s.setAuthTimeout(0) // restore the default, because VARZ shows the timeout
	r.questions(s, s.sys, "sys", lines)
	s.setAuthTimeout(testwait.Patience)
	r.questions(s, s.connect("plc"), "plc", lines+`
		SERVER.ID.RELOAD
		SERVER.PING.HEALTHZ
		SERVER.PING.JSZ
		SERVER.PING.ACCOUNTZ
		SERVER.PING.SUBSZ
		ACCOUNT.LINE.CONNZ
		ACCOUNT.LINE.INFO
		ACCOUNT.OFFICE.STATZ`)
}
