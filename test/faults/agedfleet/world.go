//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/pgtest"
	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

const (
	database = "office"
	prices   = 100
)

const fleetFile = `secrets: %q
hours: [{ edges: ["*"], zone: %q, open: "08:00-20:00", close: [SALES] }]
groups: [{
  edges: ["*"]
  exports: [{ subjects: ["pos.>"], to: SALES, prefix: "{name}" }]
  imports: [{ bucket: PRICES }]
  %s
  expect: "6h open"
  clients { users: [{ user: till, passwords: [first], permissions { publish: ["pos.>", "$JS.API.STREAM.INFO.*"], subscribe: "_INBOX.>" } }] }
}]
`

// world is a hub with PostgreSQL and its sites.
type world struct {
	*tiers.Company
	*options
	office   *rig.Region
	postgres *pgtest.Server
	stores   string // the directory of the sites' stores
	orders   string // the fleet file's entry for orders, if any
	fleet    []*site
	sold     uint64
	offline  atomic.Bool // the hub is stopped

	emptyMemory int64 // the hub's anonymous memory before the first invitation
}

// open starts the hub, and invites n sites.
func (w *world) open(n int) {
	var err error
	w.stores, err = os.MkdirTemp("/dev/shm", "years-")
	w.Must(err)
	w.postgres, err = pgtest.New("fsync=off", "checkpoint_timeout=1d") // after a checkpoint, the log would get whole pages
	w.Must(err)
	w.Must(w.postgres.CreateDatabase(database))
	nodes := 1
	if w.cluster {
		nodes = 3
	}
	w.office = w.NewHub("office", w.hub, nodes)
	for _, node := range w.office.Nodes {
		node.Wrapper = yielding
	}
	w.Must(w.office.StartHubs(w.sinksOfInit()))
	w.createPrices()
	secret := w.applyFleetFile()
	w.emptyMemory = w.usage().Anon
	w.invite(n, secret)
}

func (w *world) close() {
	_ = each(context.Background(), w.fleet, (*site).stop) // the figures do not depend on it
	if w.postgres != nil {
		w.postgres.Close()
	}
	os.RemoveAll(w.stores)
}

// sinksOfInit returns the sinks that `hub init` configures. The rig chooses ports and stores itself.
func (w *world) sinksOfInit() string {
	program, err := filepath.Abs(w.hub)
	w.Must(err)
	cmd := exec.CommandContext(w.Ctx, program, "init", "--postgres", w.postgres.URL(database))
	cmd.Dir = w.office.Dir
	if out, err := cmd.CombinedOutput(); err != nil {
		w.Must(fmt.Errorf("hub init: %w: %s", err, out))
	}
	text, err := os.ReadFile(filepath.Join(w.office.Dir, "hub.conf"))
	w.Must(err)
	_, sinks, _ := strings.Cut(string(text), "\nsinks:")
	return "sinks:" + sinks
}

func (w *world) createPrices() {
	w.Must(w.office.Ask(w.Ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "PRICES", Replicas: len(w.office.Nodes)})
		return err
	}))
	for i := range prices {
		w.Must(w.office.Ask(w.Ctx, func(ctx context.Context, js jetstream.JetStream) error {
			_, err := js.Publish(ctx, fmt.Sprint("$KV.PRICES.item", i), []byte("2.00"))
			return err
		}))
	}
}

// applyFleetFile returns the path of the logins' secret. The sites are in the zone where it is noon, so they are open.
func (w *world) applyFleetFile() (secret string) {
	secrets := filepath.Join(w.office.Dir, "secrets")
	w.Must(os.Mkdir(secrets, 0o700))
	secret, err := rig.WriteFile(secrets, "first", rand.Text()+rand.Text())
	w.Must(err)
	zone := fmt.Sprintf("Etc/GMT%+d", time.Now().UTC().Hour()-12)
	file, err := rig.WriteFile(w.office.Dir, "fleet.conf", fmt.Sprintf(fleetFile, secrets, zone, w.orders))
	w.Must(err)
	w.Run(w.office, "fleet", "apply", file)
	return secret
}

func (w *world) invite(n int, secret string) {
	var issued struct{ Invitations []*site }
	w.Must(json.Unmarshal([]byte(w.Run(w.office, "invite", "shop", "--count", strconv.Itoa(n), "--json")), &issued))
	if len(issued.Invitations) != n {
		w.Must(fmt.Errorf("hub invite has printed %d of %d invitations", len(issued.Invitations), n))
	}
	args := []string{"fleet", "secret", secret, "--user", "till"}
	for _, s := range issued.Invitations {
		args = append(args, s.Name)
	}
	rows, err := csv.NewReader(strings.NewReader(w.Run(w.office, args...))).ReadAll()
	w.Must(err)
	passwords := map[string]string{}
	for _, row := range rows {
		passwords[row[0]] = row[2]
	}
	for i, s := range issued.Invitations {
		s.prepare(i, w.stores, passwords[s.Name], &w.offline)
	}
	w.fleet = issued.Invitations
}

func (w *world) eachSite(do func(*site) error) { w.Must(each(w.Ctx, w.fleet, do)) }

// startSites returns when each site has its prices, and has delivered a sale.
func (w *world) startSites() {
	w.eachSite(func(s *site) error {
		if err := s.start(); err != nil {
			return err
		}
		return errors.Join(w.poll(s.sell), w.poll(s.checkPrices))
	})
	w.sold += uint64(len(w.fleet))
	w.awaitSales()
}

// sell stores a sale at each site.
func (w *world) sell() {
	w.eachSite(func(s *site) error { return w.poll(s.sell) })
	w.sold += uint64(len(w.fleet))
}

// awaitSales waits until the hub has all sales.
func (w *world) awaitSales() {
	w.Must(w.poll(func() error {
		var stored uint64
		err := w.office.Ask(w.Ctx, func(ctx context.Context, js jetstream.JetStream) error {
			s, err := js.Stream(ctx, tiers.Stream)
			if err == nil {
				stored = s.CachedInfo().State.Msgs
			}
			return err
		})
		if err == nil && stored != w.sold {
			err = fmt.Errorf("the hub has %d of %d sales", stored, w.sold)
		}
		return err
	}))
}

// poll repeats a condition until it holds or the run ends. It is slow, so that it costs the hub little.
func (w *world) poll(condition func() error) error {
	for {
		err := condition()
		if err == nil {
			return nil
		}
		if ended := rig.Pause(w.Ctx, 250*time.Millisecond); ended != nil {
			return errors.Join(err, ended)
		}
	}
}

func (w *world) stopHub() {
	w.offline.Store(true)
	for _, n := range w.office.Nodes {
		w.Must(n.Stop(rig.Patience))
	}
}

func (w *world) startHub() {
	w.Must(w.office.Start(w.office.Nodes...))
	w.offline.Store(false)
}

// usage adds up what the nodes have used since they started.
func (w *world) usage() (sum rig.Usage) {
	for _, n := range w.office.Nodes {
		u, err := n.Usage()
		w.Must(err)
		sum.CPU += u.CPU
		sum.Anon += u.Anon
	}
	return sum
}

func (w *world) sql(script string) string {
	out, err := w.postgres.SQL(database, script)
	w.Must(err)
	return out
}

// number runs a query that returns one number.
func (w *world) number(query string) float64 {
	n, err := strconv.ParseFloat(w.sql(query), 64)
	w.Must(err)
	return n
}
