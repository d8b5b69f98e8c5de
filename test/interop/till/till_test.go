package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/markdown"
	"petiole/test/faults/rig"
)

func TestManualHasTheTills(t *testing.T) {
	for file, language := range map[string]string{"till.go": "go", "till.mjs": "js"} {
		source, err := os.ReadFile(file)
		check(t, err)
		markdown.Generated(t, "../../../docs/tasks/write-till.md", file, "```"+language+"\n"+string(source)+"```\n")
	}
}

// Each till sells while the hub is down, and while the edge is killed. The hub then has each sale once.
func TestTills(t *testing.T) {
	var programs rig.Programs
	check(t, programs.Missing(t.Context(), t.TempDir(), true))
	t.Run("Go", func(t *testing.T) {
		program := filepath.Join(t.TempDir(), "till")
		check(t, rig.Tool("go", "build", "-o", program, "."))
		sellThroughFaults(t, programs, program)
	})
	t.Run("JavaScript", func(t *testing.T) {
		if _, err := exec.LookPath("npm"); err != nil {
			t.Skip("needs Node.js and npm")
		}
		check(t, rig.Tool("npm", "ci", "--silent"))
		sellThroughFaults(t, programs, "node", "till.mjs")
	})
}

func sellThroughFaults(t *testing.T, programs rig.Programs, command ...string) {
	const sales = 200
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	site := openShop(ctx, t, programs)
	check(t, site.Hub.Stop(rig.StopTimeout))
	site.Edge.Kill()

	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "NATS_URL=nats://till:1st@"+site.EdgeAddr), t.Output()
	// The second half repeats all sales, as a till does that has lost their acknowledgements.
	var input, want []string
	for i := range 2 * sales {
		input, want = append(input, fmt.Sprintf("sale-%d tea", i%sales)), append(want, fmt.Sprintf("sale-%d is stored", i%sales))
	}
	input, want = append(input, "a caviar", "b *"), append(want, "a has no price", "b has no price")
	cmd.Stdin = strings.NewReader(strings.Join(input, "\n") + "\n")
	output, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	check(t, site.StartEdge())
	lines := bufio.NewScanner(output)
	for i, line := range want {
		if !lines.Scan() || lines.Text() != line {
			t.Fatalf("the till prints %q, want %q", lines.Text(), line)
		}
		if i == 10 {
			site.Edge.Kill()
			check(t, site.StartEdge())
		}
	}
	_, _ = io.Copy(io.Discard, output)
	check(t, cmd.Wait())

	check(t, site.StartHub())
	check(t, site.WaitHub(ctx, "SALES", sales))
	if held, err := site.ReadEdge(ctx, "POS", 1); err != nil || len(held) != sales {
		t.Fatalf("the edge has %d sales, want %d: %v", len(held), sales, err)
	}
	stream, err := connect(t, site.HubURL()).Stream(ctx, "SALES")
	check(t, err)
	for i := range uint64(sales) {
		m, err := stream.GetMsg(ctx, i+1)
		check(t, err)
		if id := m.Header.Get(jetstream.MsgIDHeader); id != fmt.Sprint("sale-", i) || string(m.Data) != `{"item":"tea","total":2.5}` {
			t.Fatalf("sale %d is %s: %s", i, id, m.Data)
		}
	}
}

// openShop starts a hub and an edge that exports pos.>, and returns when the edge has the price of tea.
func openShop(ctx context.Context, t *testing.T, programs rig.Programs) *rig.Site {
	site := &rig.Site{Dir: t.TempDir(), Programs: programs, Exports: []rig.Export{{Stream: "POS", To: "SALES"}}, Read: []string{"KV_PRICES"}}
	t.Cleanup(site.Close)
	check(t, site.Prepare())
	check(t, site.WriteEdgeConfig(`imports: [{ bucket: PRICES }]
authorization { users: [{ user: till, password: "1st" }, { user: test, permissions { publish { deny: "pos.>" } } }] }
no_auth_user: test
`))
	check(t, site.StartHub())
	prices, err := connect(t, site.HubURL()).CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "PRICES"})
	check(t, err)
	_, err = prices.PutString(ctx, "tea", "2.5")
	check(t, err)
	check(t, site.StartEdge())
	edge := connect(t, site.EdgeURL())
	_, err = edge.CreateStream(ctx, jetstream.StreamConfig{Name: "POS", Subjects: []string{"pos.>"}, Duplicates: time.Hour})
	check(t, err)
	for { // a bucket appears when the edge has all of it
		if _, err := edge.KeyValue(ctx, "PRICES"); err == nil {
			return site
		}
		check(t, ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
}

func connect(t *testing.T, url string) jetstream.JetStream {
	nc, err := nats.Connect(url, nats.Timeout(time.Minute), nats.NoReconnect())
	check(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	check(t, err)
	return js
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
