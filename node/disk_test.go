package node

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/jetstream/space"
	"petiole/internal/testkit/testwait"
	"petiole/storage/vfs"
)

func TestLowSpace(t *testing.T) {
	for name, c := range map[string]struct{ got, want int64 }{
		"unknown size":        {lowAtEdge(0), space.LowWater},
		"small edge":          {lowAtEdge(400 << 20), 20 << 20},
		"large edge":          {lowAtEdge(1 << 40), 1 << 30},
		"small hub":           {lowAtHub(20<<30, 0), 1 << 30},
		"large hub":           {lowAtHub(400<<30, 300<<30), 20 << 30},
		"hub on another disk": {lowAtHub(4<<40, 1<<20), 16 << 30},
	} {
		if c.got != c.want {
			t.Errorf("%s: %d", name, c.got)
		}
	}
}

// largeDisk reports 400 GiB, whatever the machine has.
type largeDisk struct {
	vfs.Disk
	free int64
}

func (largeDisk) Size(string) int64            { return 400 << 30 }
func (d largeDisk) Free(string) (int64, error) { return d.free, nil }

func TestStoreWarnsEarly(t *testing.T) {
	const (
		account = `accounts { A { jetstream { max_file: 1MB }, users: [{user: u, password: p}] } }, no_auth_user: u`
		advice  = "stream edit SALES --max-age 45d`"
	)
	for name, c := range map[string]struct {
		program      config.Program
		free         int64
		limit, extra string
		stream       nats.StreamConfig
		code         health.Code
		textEndsWith string
	}{
		"edge":           {program: config.Edge, free: 2 << 30},
		"90 % full":      {program: config.Hub, free: 40 << 30},
		"hub":            {program: config.Hub, free: 15 << 30, code: health.DiskLow, textEndsWith: advice},
		"limited stream": {program: config.Hub, free: 2 << 30, stream: nats.StreamConfig{MaxMsgs: 1000}, code: health.DiskLow, textEndsWith: "make room"},
		"odd name":       {program: config.Hub, free: 2 << 30, stream: nats.StreamConfig{Name: "a`b"}, code: health.DiskLow, textEndsWith: "edit NAME --max-age 45d`"},
		"max_file":       {program: config.Hub, free: 40 << 30, limit: "max_file: 1MB", code: health.StoreLow, textEndsWith: advice},
		"ample max_file": {program: config.Hub, free: 40 << 30, limit: "max_file: 2MB"},
		"reserved":       {program: config.Hub, free: 40 << 30, limit: "max_file: 1MB", stream: nats.StreamConfig{MaxBytes: 1 << 20}},
		"account":        {program: config.Hub, free: 40 << 30, extra: account, code: health.StoreLow, textEndsWith: advice + ", as a user of account A"},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			path := filepath.Join(t.TempDir(), "node.conf")
			text := "listen: '127.0.0.1:-1'\njetstream { store_dir: '" + t.TempDir() + "'\n" + c.limit + "}\n" + c.extra
			must(os.WriteFile(path, []byte(text), 0o600))
			cfg, err := config.Load(path, c.program)
			must(err)
			p := Program{Program: c.program, Machine: Machine{Disk: largeDisk{vfs.OSDisk, c.free}}}
			p.Hooks = func(*Node) Hooks { return Hooks{StoreGrows: c.program == config.Hub} }
			n, err := Start(p, cfg, slog.New(slog.DiscardHandler))
			must(err)
			defer func() { must(n.Stop()) }()
			nc, err := nats.Connect("", nats.InProcessServer(n.Broker), nats.Timeout(testwait.Patience))
			must(err)
			defer nc.Close()
			js, err := nc.JetStream(nats.MaxWait(testwait.Patience))
			must(err)
			c.stream.Name, c.stream.Subjects = cmp.Or(c.stream.Name, "SALES"), []string{"pos"}
			_, err = js.AddStream(&c.stream)
			must(err)
			_, err = js.Publish("pos", make([]byte, 1000<<10))
			must(err)

			var got health.Condition
			if list := n.diskProblems(); len(list) > 0 {
				got = list[0]
			}
			if got.Code != c.code || !strings.HasSuffix(got.Text, c.textEndsWith) {
				t.Errorf("%s: %s", got.Code, got.Text)
			}
		})
	}
}
