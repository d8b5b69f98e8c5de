package sites

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

func (c *chain) prices(m *scenario.Machine) nats.KeyValue {
	c.T.Helper()
	kv, err := c.js(m).KeyValue("PRICES")
	c.Must("open the bucket", err)
	return kv
}

func (c *chain) setPrice(key, price string) {
	c.Must("set the price", errorOf(c.prices(c.office).PutString(key, price)))
}

func (c *chain) wantPrice(key, want string) {
	c.T.Helper()
	c.shows("the price of "+key, want, func() any {
		entry, err := c.prices(c.gw).Get(key)
		if err != nil {
			return err
		}
		return string(entry.Value())
	})
}

func importing(imports ...plan.Import) plan.Plan { return plan.Plan{Imports: imports} }

func runPrices(t *testing.T, script func(*chain)) {
	runChain(t, tierSettings{}, func(c *chain) {
		c.Must("add the bucket", errorOf(c.js(c.office).CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", History: 5})))
		c.setPrice("cake", "3.00")
		c.setPrice("tea", "2.00")
		script(c)
	})
}

func TestEdgeOutlastsARebuildAtItsSite(t *testing.T) {
	for name, filter := range map[string]string{"unaffected": "tea", "gains keys": ""} {
		t.Run(name, func(t *testing.T) {
			runPrices(t, func(c *chain) {
				c.link(importing(plan.Import{Stream: "KV_PRICES", Filter: "tea"}), importing(plan.Import{Stream: "KV_PRICES", Filter: filter, Protect: plan.On}))
				c.wantPrice("tea", "2.00")
				uid := func(m *scenario.Machine) [16]byte {
					st, _ := m.Node().Engine.Stream("KV_PRICES")
					return st.UID()
				}
				atPlant, atEdge := uid(c.plant), uid(c.gw)
				c.Must("widen the import", c.office.Set("plant", registry.Edit{Entries: registry.Rights{Plan: importing(plan.Import{Stream: "KV_PRICES"})}}))
				c.shows("the site's rebuild", "true", func() any { return uid(c.plant) != atPlant })
				quiesce()
				c.wantHealthy()
				c.setPrice("tea", "2.50")
				if c.wantPrice("tea", "2.50"); filter == "" {
					c.wantPrice("cake", "3.00")
				} else if uid(c.gw) != atEdge {
					t.Error("the edge has started again")
				}
			})
		})
	}
}

func TestEdgeFollowsARestoredHeadOffice(t *testing.T) {
	runPrices(t, func(c *chain) {
		both := importing(plan.Import{Stream: "KV_PRICES", Protect: plan.Off})
		c.link(both, both)
		backup, err := c.office.Backup()
		c.Must("back up", err)
		c.setPrice("tea", "2.50")
		c.wantPrice("tea", "2.50")
		c.Cut(c.plant, c.office)
		c.office.Stop()
		c.office.Restore(backup)
		c.office.Start()
		c.setPrice("cake", "3.50") // with the same sequence
		c.Net.Heal()
		c.wantPrice("cake", "3.50")
		c.wantPrice("tea", "2.00")
		c.wantCheck(c.plant, string(health.ImportWentBack))
	})
}

func TestSitePassesOnNoWritesOfEdges(t *testing.T) {
	runPrices(t, func(c *chain) {
		c.newStream(c.office, "ORDERS", "order.>")
		both := importing(plan.Import{Stream: "KV_PRICES"}, plan.Import{Stream: "ORDERS"})
		c.link(both, both)
		rights := registry.Rights{Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"order.>", "$KV.>", "$JS.API.>"}}}}
		c.Must("grant", c.office.Set("plant", registry.Edit{Entries: rights}))
		c.wantError(errorOf(c.prices(c.gw).PutString("tea", "0")), plan.RelayedWrite)
		c.wantError(errorOf(c.js(c.gw).Publish("order.tea", nil)), plan.RelayedWrite)
		c.wantError(c.js(c.gw).PurgeStream("ORDERS"), plan.RelayedWrite)
		c.wantWhy(c.gw, "order.tea", plan.RelayedWrite)

		// An edge without the import leaves the refusal to the site, as an older one does.
		other := c.Edge("", "other")
		rights.HubAPI, rights.Live = true, []plan.Live{{Up: "order.>"}}
		c.join(other, c.plant, "other", rights)
		c.listen(c.plant, "order.>", "")
		for _, subject := range []string{"$JS.hub.API.$KV.PRICES.tea", "order.tea", "$JS.hub.API.STREAM.PURGE.KV_PRICES"} {
			c.shows(subject, plan.RelayedWrite, func() any {
				answer, err := c.conn(other).Request(subject, nil, time.Second)
				if err != nil {
					return err
				}
				return string(answer.Data)
			})
		}
		c.wantStored(c.office, "ORDERS", 0)
		c.wantStored(c.office, "KV_PRICES", 2)
		c.Must("write at the site", errorOf(c.prices(c.plant).PutString("tea", "2.20")))
		c.wantPrice("tea", "2.20")
	})
}
