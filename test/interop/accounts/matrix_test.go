package accounts

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/testkit/optest"
	"petiole/node"
)

var record = flag.Bool("record", false, "write down what nats-server lets whom do in testdata/matrix.txt; remarks there stay")

// matrixConfig defines four accounts. OWN has the data that other accounts must not reach. The
// second account is unrelated to it. The third imports OWN's JetStream API and the system account's
// exports. The fourth is the system account.
const matrixConfig = `
listen: "127.0.0.1:-1"
server_name: main
jetstream { store_dir: %q }
accounts {
	OWN { jetstream: true, users: [ { user: own, password: p } ], exports: [ { service: "$JS.API.>", accounts: [ IMPORTING ] } ] }
	OTHER { jetstream: true, users: [ { user: other, password: p } ] }
	IMPORTING {
		users: [ { user: importing, password: p } ]
		imports: [ { service: { account: OWN, subject: "$JS.API.>" } }, { service: { account: SYS, subject: "$SYS.REQ.ACCOUNT.*.INFO" } } ]
	}
	SYS { users: [ { user: system, password: p } ], exports: [ { service: "$SYS.REQ.ACCOUNT.*.INFO", accounts: [ IMPORTING ] } ] }
}
system_account: SYS
`

// private is a marker text in all data of the account OWN that other accounts must not see.
const private = "private"

// setting is one way to define the accounts of matrixConfig, either in the configuration file or by
// an operator. It includes the users' logins.
type setting struct {
	// mark is the suffix of a user's name in the table of recorded results, for rows in which this
	// setting's result differs from the other's.
	mark string
	// conf is the configuration; %q stands for the store's directory.
	conf string
	// own is the name that the account OWN has in this setting, and jwt is that account's JWT.
	own, jwt string
	// secrets are the JWTs of all accounts.
	secrets []string
	logins  map[string]nats.Option
	// refused holds the users whose login must fail.
	refused map[string]*optest.User
}

// configured returns the setting whose accounts are defined in the configuration file, not by an
// operator.
func configured() *setting {
	s := &setting{conf: matrixConfig, own: "OWN", jwt: "no JWT", logins: make(map[string]nats.Option)}
	for _, who := range []string{"own", "other", "importing", "system"} {
		s.logins[who] = nats.UserInfo(who, "p")
	}
	return s
}

// matrixRequests lists the requests to try on JetStream and system subjects, each with a body. The
// placeholders OWN, JWT and ID stand for the account's name, the account's JWT and the server's ID.
const matrixRequests = `
$JS.API.INFO
$JS.API.STREAM.CREATE.NEW {"name":"NEW","subjects":["new"],"storage":"memory"}
$JS.API.STREAM.UPDATE.S {"name":"S","subjects":["private.>"],"storage":"memory","max_msgs":7}
$JS.API.STREAM.INFO.S
$JS.API.STREAM.NAMES
$JS.API.STREAM.LIST
$JS.API.STREAM.DELETE.S
$JS.API.STREAM.PURGE.S
$JS.API.STREAM.MSG.GET.S {"seq":1}
$JS.API.STREAM.MSG.DELETE.S {"seq":1}
$JS.API.STREAM.PEER.REMOVE.S {"peer":"x"}
$JS.API.STREAM.LEADER.STEPDOWN.S
$JS.API.CONSUMER.CREATE.S.NEW {"stream_name":"S","config":{"name":"NEW","ack_policy":"none"}}
$JS.API.CONSUMER.DURABLE.CREATE.S.NEW {"stream_name":"S","config":{"durable_name":"NEW","ack_policy":"none"}}
$JS.API.CONSUMER.INFO.S.C
$JS.API.CONSUMER.NAMES.S
$JS.API.CONSUMER.LIST.S
$JS.API.CONSUMER.DELETE.S.C
$JS.API.CONSUMER.PAUSE.S.C {"pause_until":"2100-01-01T00:00:00Z"}
$JS.API.CONSUMER.UNPIN.S.C {"group":"g"}
$JS.API.CONSUMER.RESET.S.C {"seq":1}
$JS.API.CONSUMER.LEADER.STEPDOWN.S.C
$JS.API.CONSUMER.MSG.NEXT.S.C {"batch":1,"no_wait":true}
$JS.API.DIRECT.GET.S {"seq":1}
$JS.API.META.LEADER.STEPDOWN
$JS.API.SERVER.REMOVE {"peer":"x"}
$JS.API.ACCOUNT.PURGE.OWN
$JS.ACK.S.C.1.1.1.1.0 +ACK
private.message x
$SYS.REQ.USER.INFO
$SYS.REQ.SERVER.PING
$SYS.REQ.SERVER.PING.IDZ
$SYS.REQ.SERVER.PING.STATSZ
$SYS.REQ.SERVER.PING.VARZ
$SYS.REQ.SERVER.PING.CONNZ {"auth":true}
$SYS.REQ.SERVER.PING.SUBSZ {"subscriptions":true}
$SYS.REQ.SERVER.PING.ACCOUNTZ {"account":"OWN"}
$SYS.REQ.SERVER.PING.HEALTHZ
$SYS.REQ.SERVER.PING.JSZ {"account":"OWN","streams":true,"config":true}
$SYS.REQ.SERVER.ID.CONNZ {"auth":true}
$SYS.REQ.SERVER.ID.KICK {"cid":0}
$SYS.REQ.SERVER.ID.LDM {"cid":0}
$SYS.REQ.ACCOUNT.PING.CONNZ {"auth":true}
$SYS.REQ.ACCOUNT.PING.STATZ {"accounts":["OWN"]}
$SYS.REQ.ACCOUNT.OWN.CONNZ {"auth":true}
$SYS.REQ.ACCOUNT.OWN.SUBSZ
$SYS.REQ.ACCOUNT.OWN.INFO
$SYS.REQ.ACCOUNT.OWN.STATZ
$SYS.REQ.ACCOUNT.OWN.JSZ {"streams":true,"config":true}
$SYS.REQ.ACCOUNT.OWN.CONNS
$SYS.REQ.ACCOUNT.OWN.CLAIMS.LOOKUP
$SYS.REQ.ACCOUNT.OWN.CLAIMS.UPDATE JWT
$SYS.REQ.CLAIMS.UPDATE JWT
$SYS.REQ.CLAIMS.LIST
$SYS.REQ.CLAIMS.PACK
$SYS.REQ.CLAIMS.DELETE JWT
`

// askers lists the users of all settings: one for each account, and scoped, expired and revoked
// users of the account OWN.
var askers = []string{"own", "other", "importing", "system", "scoped", "expired", "revoked"}

// cell holds the result of one request by one user. theirs is nats-server's result. If Petiole's
// differs, ours holds it and reason explains why.
type cell struct{ theirs, ours, reason string }

const matrixFile = "testdata/matrix.txt"

// readMatrix reads the table of recorded results, keyed by request and user.
func readMatrix(t *testing.T) map[string]*cell {
	t.Helper()
	cells := make(map[string]*cell)
	text, err := os.ReadFile(matrixFile)
	if err != nil && !*record {
		t.Fatal(err)
	}
	request := ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimRight(line, "\n")
		if !strings.HasPrefix(line, "\t") {
			request = line
			continue
		}
		who, outcome, _ := strings.Cut(strings.TrimSpace(line), ":")
		theirs, remark, _ := strings.Cut(outcome, " | here ")
		ours, reason, _ := strings.Cut(remark, ": ")
		cells[request+" "+who] = &cell{strings.TrimSpace(theirs), ours, reason}
	}
	return cells
}

// TestAuthorisation sends every request as every user. Each user may do exactly what nats-server
// allows, unless the table of recorded results gives a reason for a difference. No account can see
// or change another from which it imports nothing. Accounts from the configuration file and
// accounts of an operator behave alike, except as the table says.
func TestAuthorisation(t *testing.T) {
	cells := readMatrix(t)
	outcomes := make(map[string]string)
	for name, s := range map[string]*setting{"configuration": configured(), "operator": operated(t)} {
		t.Run(name, func(t *testing.T) { s.ask(t, cells, outcomes) })
	}
	if *record && !t.Failed() {
		writeMatrix(t, cells, outcomes)
	}
}

// ask sends every request as every user, and compares the results with the table or records them.
func (s *setting) ask(t *testing.T, cells map[string]*cell, outcomes map[string]string) {
	start := startPetiole
	if *record {
		start = startNATS
	}
	url, id := start(t, s.conf)
	conns := make(map[string]*nats.Conn)
	for who, login := range s.logins {
		name := who
		if who == "own" {
			name = private
		}
		nc, err := nats.Connect(url, login, nats.Name(name), nats.Timeout(time.Minute), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
		if err != nil {
			t.Fatal(who, err)
		}
		defer nc.Close()
		conns[who] = nc
	}
	fill := strings.NewReplacer(".OWN", "."+s.own, `"OWN"`, `"`+s.own+`"`, "JWT", s.jwt, ".ID.", "."+id+".")
	for request := range strings.SplitSeq(strings.TrimSpace(matrixRequests), "\n") {
		row, _, _ := strings.Cut(request, " ")
		subj, body, _ := strings.Cut(fill.Replace(request), " ")
		for _, who := range askers {
			known := cmp.Or(cells[row+" "+who+s.mark], cells[row+" "+who], &cell{})
			want := cmp.Or(known.ours, known.theirs)
			before := prepareMatrix(t, conns["own"])
			got := ""
			switch {
			case s.refused[who] != nil:
				got = intrude(t, url, s.refused[who], subj, body)
			case conns[who] != nil:
				got = outcome(t, conns[who], subj, body, s.secrets, !*record && !strings.HasPrefix(want, "silence"))
			default:
				continue
			}
			if after := stateOfMatrix(t, conns["own"]); after != before {
				got += ", changes it"
			}
			if *record {
				outcomes[row+" "+who+s.mark] = got
				continue
			}
			if got != want {
				t.Errorf("%s by %s: %s, want %s", row, who, got, want)
			}
			if known.ours != "" && known.reason == "" {
				t.Errorf("%s by %s: no reason is given for the difference", row, who)
			}
			if (who == "other" || s.refused[who] != nil) && strings.Contains(got, ",") {
				t.Errorf("%s by %s: %s, without a right to it", row, who, got)
			}
		}
	}
}

// writeMatrix rewrites the table of recorded results, and keeps its comments. It lists a user of
// operator mode only if the result differs from that of the corresponding configured user, or if
// there is no such user.
func writeMatrix(t *testing.T, cells map[string]*cell, outcomes map[string]string) {
	t.Helper()
	var table strings.Builder
	for request := range strings.SplitSeq(strings.TrimSpace(matrixRequests), "\n") {
		row, _, _ := strings.Cut(request, " ")
		fmt.Fprintln(&table, row)
		for _, who := range askers {
			configured, operated := outcomes[row+" "+who], outcomes[row+" "+who+ofOperator]
			for i, got := range []string{cmp.Or(configured, operated), operated} {
				who := who + []string{"", ofOperator}[i]
				known := cmp.Or(cells[row+" "+who], &cell{})
				if i == 1 && known.ours == "" && (configured == "" || got == configured) {
					continue
				}
				fmt.Fprintf(&table, "\t%s: %s", who, got)
				if known.ours != "" {
					fmt.Fprintf(&table, " | here %s: %s", known.ours, known.reason)
				}
				fmt.Fprintln(&table)
			}
		}
	}
	if err := os.WriteFile(matrixFile, []byte(table.String()), 0o600); err != nil {
		t.Fatal(err)
	}
}

// writeConfig writes a configuration whose store is in a directory of the test's.
func writeConfig(t *testing.T, conf string) (path string) {
	t.Helper()
	dir := t.TempDir()
	path = filepath.Join(dir, "x.conf")
	if err := os.WriteFile(path, fmt.Appendf(nil, conf, filepath.Join(dir, "js")), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func startPetiole(t *testing.T, conf string) (url, id string) {
	t.Helper()
	cfg, err := config.Load(writeConfig(t, conf), config.Edge)
	if err != nil {
		t.Fatal(err)
	}
	n, err := node.Start(node.Program{Program: config.Edge}, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Stop() })
	return n.Broker.ClientURL(), n.Broker.ID()
}

func startNATS(t *testing.T, conf string) (url, id string) {
	t.Helper()
	s := runNATS(t, writeConfig(t, conf))
	return s.url, s.id
}

// prepareMatrix recreates the stream of the account OWN, and returns that account's state.
func prepareMatrix(t *testing.T, own *nats.Conn) string {
	t.Helper()
	for _, request := range []string{
		`$JS.API.STREAM.DELETE.NEW `, `$JS.API.STREAM.DELETE.S `,
		`$JS.API.STREAM.CREATE.S {"name":"S","subjects":["private.>"],"storage":"memory","allow_direct":true,"description":"private"}`,
		`private.first private`, `private.second private`,
		`$JS.API.CONSUMER.DURABLE.CREATE.S.C {"stream_name":"S","config":{"durable_name":"C","ack_policy":"explicit","description":"private"}}`,
	} {
		subj, body, _ := strings.Cut(request, " ")
		if _, err := own.Request(subj, []byte(body), 10*time.Second); err != nil {
			t.Fatal(subj, err)
		}
	}
	return stateOfMatrix(t, own)
}

// stateOfMatrix describes the account's streams and consumers.
func stateOfMatrix(t *testing.T, own *nats.Conn) string {
	t.Helper()
	var all strings.Builder
	for _, subj := range []string{"$JS.API.STREAM.NAMES", "$JS.API.STREAM.INFO.S", "$JS.API.CONSUMER.NAMES.S", "$JS.API.CONSUMER.INFO.S.C"} {
		m, err := own.Request(subj, nil, 10*time.Second)
		if err != nil {
			t.Fatal(subj, err)
		}
		var doc struct {
			Streams, Consumers []string
			Config             map[string]any
			State              struct {
				Messages  int
				FirstSeq  int `json:"first_seq"`
				LastSeq   int `json:"last_seq"`
				Consumers int `json:"consumer_count"`
			}
			Delivered struct {
				Seq int `json:"stream_seq"`
			}
			Paused bool
		}
		if err := json.Unmarshal(m.Data, &doc); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(&all, doc)
	}
	return all.String()
}

// outcome sends a request and summarizes the response. If answered is false, no response is
// expected, and it waits only briefly. A response that contains one of the secrets counts as
// revealing private data.
func outcome(t *testing.T, nc *nats.Conn, subj, body string, secrets []string, answered bool) string {
	t.Helper()
	patience := 300 * time.Millisecond
	if answered {
		patience = 10 * time.Second
	}
	inbox := nats.NewInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sub.Unsubscribe() }()
	if err := errors.Join(nc.PublishRequest(subj, inbox, []byte(body)), nc.Flush()); err != nil {
		t.Fatal(subj, err)
	}
	if err := nc.LastError(); err != nil && strings.Contains(err.Error(), fmt.Sprintf("%q", subj)) {
		return "not permitted"
	}
	m, err := sub.NextMsg(patience)
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return "no responders"
	case errors.Is(err, nats.ErrTimeout):
		return "silence"
	case err != nil:
		t.Fatal(subj, err)
	}
	text := "answer"
	var doc struct {
		Error *struct {
			Code    int
			ErrCode int `json:"err_code"`
		}
	}
	if status := m.Header.Get("Status"); status != "" {
		text = "status " + status
	} else if json.Unmarshal(m.Data, &doc) == nil && doc.Error != nil {
		text = fmt.Sprint("error ", max(doc.Error.Code, doc.Error.ErrCode))
	}
	seen := func(s string) bool { return bytes.Contains(m.Data, []byte(s)) }
	if seen(private) || slices.ContainsFunc(secrets, seen) || strings.Contains(fmt.Sprint(m.Header), private) {
		text += ", sees it"
	}
	return text
}
