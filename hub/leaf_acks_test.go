package hub

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/internal/testkit/testwait"
	"petiole/node"
)

// A hub copies and works off the streams of two isolated leaf nodes, whose consumers have the same names.
func TestAcknowledgementSubjectsOverLeafConnections(t *testing.T) {
	hub := startProgram(t, Program(), `authorization { timeout: 60 }, accounts {
		A { jetstream: enabled, users: [{ user: a, password: p }], exports: [{ service: "$JS.ACK.JOBS.w.>" }] }
		B { users: [{ user: b, password: p }], imports: [{ service: { account: A, subject: "$JS.ACK.JOBS.w.>" } }] } }
		leafnodes { listen: "127.0.0.1:-1", isolate_leafnode_interest: true, authorization { timeout: 60 } }`)
	a, b := userOf(t, hub, "a"), userOf(t, hub, "b")
	ask := func(nc *nats.Conn, subj, body string) (m *nats.Msg) {
		t.Helper()
		testwait.Until(t, "an answer on "+subj, func() bool {
			m, _ = nc.Request(subj, []byte(body), testwait.Patience)
			return m != nil
		})
		return m
	}
	var jobs []string
	for _, site := range []string{"one", "two"} {
		startFor(t, node.Program{Program: config.Edge}, fmt.Sprintf(`listen: "127.0.0.1:-1", server_name: %s, jetstream { store_dir: %q, domain: %[1]s }
			leafnodes { remotes: [{ url: %[3]q, first_info_timeout: 60 }] }`, site, t.TempDir(), strings.Replace(hub.Status().LeafNodes.URL, "://", "://a:p@", 1)))
		api := "$JS." + site + ".API."
		ask(a, api+"STREAM.CREATE.JOBS", `{"name":"JOBS","subjects":["`+site+`"],"storage":"memory","first_seq":1000000000000000000}`)
		ask(a, api+"CONSUMER.CREATE.JOBS.w", `{"stream_name":"JOBS","config":{"durable_name":"w","ack_policy":"explicit"}}`)
		ask(a, site, "job")
		jobs = append(jobs, ask(a, api+"CONSUMER.MSG.NEXT.JOBS.w", "").Reply)
	}

	ask(a, "$JS.API.STREAM.CREATE.M", `{"name":"M","storage":"memory","mirror":{"name":"JOBS","external":{"api":"$JS.one.API"}}}`)
	stored := func(api, stream string) string {
		_, message, _ := strings.Cut(string(ask(a, api+".STREAM.MSG.GET."+stream, `{"last_by_subj":"one"}`).Data), `"message"`)
		return message
	}
	want := stored("$JS.one.API", "JOBS")
	testwait.Until(t, "the mirror has the sequence and the time of "+want, func() bool { return want != "" && stored("$JS.API", "M") == want })

	// A nats-server as the hub would pass the first site's acknowledgement to the second too.
	tokens := strings.Split(jobs[0], ".")
	copy(tokens[:4], strings.Split(jobs[1], "."))
	must(t, a.Publish(strings.Join(tokens, "."), nil))
	ask(b, jobs[0], "+ACK") // through the import, which names the short form
	for site, pending := range map[string]int{"one": 0, "two": 1} {
		info := string(ask(a, "$JS."+site+".API.CONSUMER.INFO.JOBS.w", "").Data)
		if !strings.Contains(info, fmt.Sprintf(`"num_ack_pending":%d`, pending)) {
			t.Errorf("%s should have %d pending: %s", site, pending, info)
		}
	}
}

// startFor is startProgram for a whole configuration.
func startFor(t *testing.T, p node.Program, text string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "server.conf")
	must(t, os.WriteFile(file, []byte(text), 0o600))
	cfg, err := config.Load(file, p.Program)
	must(t, err)
	n, err := node.Start(p, cfg, slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(func() { must(t, n.Stop()) })
}
