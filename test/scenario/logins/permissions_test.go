package logins

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/fleetfile"
	"petiole/internal/base/health"
	"petiole/internal/fleet/logins"
	"petiole/test/scenario"
)

const shortTill = "{ user: till, passwords: [jan] }"

// wantPurge checks whether the till can purge the shop's sales. It can sell either way.
func (c *chain) wantPurge(want bool, shop *scenario.Machine) {
	c.T.Helper()
	nc, err := c.login(shop, "till", password("jan", "leeds", "till"))
	c.Must("log in", err)
	defer nc.Close()
	c.Must("sell", sell(nc))
	if _, err := nc.Request("$JS.API.STREAM.PURGE.EXPORT_SALES", nil, time.Second); (err == nil) != want {
		c.T.Fatalf("a purge: got %v, want it to succeed: %v", err, want)
	}
}

func TestShortestUserHasOnlyItsPlan(t *testing.T) {
	run(t, func(c *chain) {
		js, err := c.Connect(c.hub).JetStream()
		c.Must("use JetStream", err)
		prices, err := js.CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES"})
		c.Must("create the bucket", err)
		_, err = prices.PutString("tea", "2")
		c.Must("put", err)
		c.apply(fmt.Sprintf(`{ edges: ["*"], %s, imports: [{ bucket: PRICES }], clients { users: [%s] } }`, sales, shortTill))
		shop := c.open("leeds", consent)
		c.wantPurge(false, shop)

		nc, err := c.login(shop, "till", password("jan", "leeds", "till"))
		c.Must("log in", err)
		js, err = nc.JetStream()
		c.Must("use JetStream", err)
		prices, err = js.KeyValue("PRICES")
		c.Must("open the bucket", err)
		_, err = prices.Get("tea")
		c.Must("get", err)
		_, err = prices.Keys()
		c.Must("list", err)
		if _, err := js.AddConsumer("EXPORT_SALES", &nats.ConsumerConfig{Durable: "KV_PRICES"}); err == nil {
			c.T.Error("the till can read the sales")
		}
	})
}

func TestStoredUserWithoutPermissionsKeepsAll(t *testing.T) {
	run(t, func(c *chain) {
		path := filepath.Join(c.dir, "old.conf")
		c.Must("save the file", os.WriteFile(path, []byte("secrets: secrets, groups: ["+everyShop(shortTill)+"]"), 0o600))
		file, _, err := fleetfile.Read(path)
		c.Must("read the file", err)
		file.Groups[0].Clients.Users[0].Permissions = nil // as 0.9 reads it
		c.Must("apply", c.hub.Do(planning.FleetApplyCommand, planning.FleetRequest{File: file}, &planning.FleetResult{}))
		shop := c.open("leeds", consent)
		wantNote := func(want bool) {
			c.T.Helper()
			time.Sleep(time.Minute)
			if st, err := c.hub.Status(); err != nil || st.Conditions.Has(health.UserUnrestricted) != want {
				c.T.Fatalf("the hub reports %v, %v", st.Conditions, err)
			}
		}
		wantNote(true)
		if r, err := c.try(everyShop(shortTill), "--yes"); err != nil || r.Done {
			c.T.Fatalf("the unchanged file with --yes: %+v, %v", r, err)
		}
		c.wantPurge(true, shop)

		c.apply(everyShop("{ user: till, passwords: [jan], " + logins.AllPermissions + " }"))
		wantNote(false)
		c.wantPurge(true, shop)
		c.apply(everyShop(shortTill), "--yes")
		c.wantPurge(false, shop)
	})
}
