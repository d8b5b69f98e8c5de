// Command natsfixtures makes the stores and snapshots in internal/jetstream/natsformat/testdata with real nats-servers.
// It builds each version from its Go module, unless an argument VERSION=PROGRAM names the program.
//
// Each VERSION.zip has:
//
//	stopped/      the store after a clean stop
//	killed/       the store as a kill would leave it, with an index that is out of date
//	snapshots/    a snapshot of each stream, by account
//	want.json     what the server itself reported about each stream
package main

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// fixtures is relative to the module's directory.
const fixtures = "../../internal/jetstream/natsformat/testdata"

var versions = []string{"2.10.27", "2.12.15", "2.15.2"}

func main() {
	out := flag.String("out", fixtures, "`directory` for the fixtures")
	flag.Parse()
	if flag.NArg() > 0 {
		versions = flag.Args()
	}
	for _, arg := range versions {
		version, program, _ := strings.Cut(arg, "=")
		makeFixture(version, program, filepath.Join(*out, version+".zip"))
		fmt.Printf("made %s.zip\n", version)
	}
}

// check panics, so that deferred calls stop the server and remove its files.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func makeFixture(version, program, out string) {
	work := must(os.MkdirTemp("", "natsfixtures"))
	defer os.RemoveAll(work)
	if program == "" {
		cmd := exec.CommandContext(context.Background(), "go", "install", "github.com/nats-io/nats-server/v2@v"+version)
		cmd.Env, cmd.Stderr = append(os.Environ(), "GOBIN="+work), os.Stderr
		check(cmd.Run())
		program = filepath.Join(work, "nats-server")
	}
	result := filepath.Join(work, "result")
	store := filepath.Join(result, "stopped")
	withServer(program, work, store, func(a, b client) { fill(a, b, !strings.HasPrefix(version, "2.10.")) })
	withServer(program, work, store, func(a, b client) {
		change(a)
		time.Sleep(2 * time.Second) // the server gives no sign when it has saved its consumers
		want := map[string]wantStream{}
		a.describe(want)
		b.describe(want)
		check(os.WriteFile(filepath.Join(result, "want.json"), must(json.Marshal(want)), 0o600))
		check(os.CopyFS(filepath.Join(result, "killed"), os.DirFS(store)))
		a.snapshots(result)
		b.snapshots(result)
	})
	var buf bytes.Buffer
	z := zip.NewWriter(&buf)
	check(z.AddFS(os.DirFS(result)))
	check(z.Close())
	check(os.WriteFile(out, buf.Bytes(), 0o600))
}

// withServer runs the server while fn uses its two accounts.
func withServer(program, work, store string, fn func(a, b client)) {
	conf := filepath.Join(work, "nats.conf")
	check(os.WriteFile(conf, fmt.Appendf(nil, `
listen: "127.0.0.1:-1"
ports_file_dir: %q
jetstream { store_dir: %q }
accounts {
  A { jetstream: enabled, users: [{user: A, password: A}] }
  B { jetstream: enabled, users: [{user: B, password: B}] }
}
`, work, store), 0o600))
	cmd := exec.CommandContext(context.Background(), program, "-c", conf)
	check(cmd.Start())
	defer func() {
		check(cmd.Process.Signal(os.Interrupt))
		_ = cmd.Wait() // some versions exit with 1 after a signal
	}()
	var ports struct{ Nats []string }
	await("the server's port", func() bool {
		var text []byte
		for _, name := range must(filepath.Glob(filepath.Join(work, fmt.Sprintf("*_%d.ports", cmd.Process.Pid)))) {
			text, _ = os.ReadFile(name)
		}
		return json.Unmarshal(text, &ports) == nil
	})
	connect := func(account string) client {
		nc := must(nats.Connect(ports.Nats[0], nats.UserInfo(account, account), nats.NoReconnect()))
		return client{account, nc, must(nc.JetStream(nats.MaxWait(time.Minute)))}
	}
	fn(connect("A"), connect("B"))
}

func await(what string, done func() bool) {
	for end := time.Now().Add(time.Minute); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			panic("waited a minute for " + what)
		}
	}
}

type client struct {
	account string
	nc      *nats.Conn
	js      nats.JetStreamContext
}

// request sends a request of the JetStream API, which must succeed.
func (c client) request(subject, body string) []byte {
	reply := must(c.nc.Request("$JS.API."+subject, []byte(body), time.Minute)).Data
	if bytes.Contains(reply, []byte(`"error":`)) {
		panic(fmt.Sprintf("%s: %s", subject, reply))
	}
	return reply
}

type wantStream struct {
	Created   time.Time
	State     nats.StreamState
	Messages  map[uint64]uint32 // the CRC-32 of "time subject header data"
	Consumers map[string]*nats.ConsumerInfo
}

func (c client) describe(want map[string]wantStream) {
	for info := range c.js.StreamsInfo() {
		name := info.Config.Name
		w := wantStream{info.Created, info.State, map[uint64]uint32{}, map[string]*nats.ConsumerInfo{}}
		for seq := info.State.FirstSeq; uint64(len(w.Messages)) < info.State.Msgs; seq++ {
			var reply struct {
				Message struct {
					Subject    string
					Seq        uint64
					Hdrs, Data []byte
					Time       time.Time
				}
			}
			check(json.Unmarshal(c.request("STREAM.MSG.GET."+name, fmt.Sprintf(`{"seq":%d,"next_by_subj":">"}`, seq)), &reply))
			m := reply.Message
			seq = m.Seq
			w.Messages[seq] = crc32.ChecksumIEEE(fmt.Appendf(nil, "%d %s %s %s", m.Time.UnixNano(), m.Subject, m.Hdrs, m.Data))
		}
		for consumer := range c.js.ConsumersInfo(name) {
			w.Consumers[consumer.Name] = consumer
		}
		want[c.account+"/"+name] = w
	}
}

func (c client) snapshots(result string) {
	dir := filepath.Join(result, "snapshots", c.account)
	check(os.MkdirAll(dir, 0o700))
	for name := range c.js.StreamNames() {
		sub := must(c.nc.SubscribeSync(nats.NewInbox()))
		c.request("STREAM.SNAPSHOT."+name, fmt.Sprintf(`{"deliver_subject":%q}`, sub.Subject))
		var data []byte
		for {
			chunk := must(sub.NextMsg(time.Minute))
			if len(chunk.Data) == 0 {
				break
			}
			if data = append(data, chunk.Data...); chunk.Reply != "" {
				check(chunk.Respond(nil))
			}
		}
		check(os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
}
