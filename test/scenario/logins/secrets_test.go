package logins

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/nats/access/secret"
	"petiole/internal/testkit/simdisk"
	"petiole/test/scenario"
)

const (
	ownTill = consent + "authorization { users: [{ user: till, password: mine }, { user: manager, password: his }] }"
	scale   = "{ user: scale, passwords: [jan] }"
)

// replace gives a shop a new computer.
func (c *chain) replace(shop, settings string) *scenario.Machine {
	c.T.Helper()
	token, err := c.hub.Replace(shop)
	c.Must("replace "+shop, err)
	spare := c.Edge(settings, "spare")
	c.Must("join", spare.Join(token))
	time.Sleep(settle)
	return spare
}

// wantMistake checks that the hub refuses a file with a text.
func (c *chain) wantMistake(groups, text string) {
	c.T.Helper()
	if _, err := c.try(groups, "--force"); !strings.Contains(fmt.Sprint(err), text) {
		c.T.Fatalf("got %v, want %q", err, text)
	}
}

func TestRemovalReachesASpare(t *testing.T) {
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		for _, revoked := range []bool{false, true} {
			runWith(t, nodes, func(c *chain) {
				c.apply(everyShop(till("own"), scale))
				c.open("leeds", ownTill).Stop()
				if revoked {
					c.answer(c.hub, upkeep.RevokeCommand, "leeds")
				}
				c.apply(everyShop(scale), "--force")
				c.hub.PowerCut()
				c.hub.Start()
				time.Sleep(time.Minute)
				spare := c.replace("leeds", ownTill)
				c.wantSale(false, spare, "mine")
				_, err := c.login(spare, "manager", "his")
				c.Must("log in as a user whom no plan has named", err)

				c.apply(everyShop(till("own"), scale))
				c.wantSale(true, spare, "mine")
			})
		}
	}
}

// group returns a group that gives some edges these users.
func group(edges string, users ...string) string {
	return strings.Replace(everyShop(users...), `"*"`, edges, 1) + "\n"
}

func TestRemovalReachesLaterShopsOfTheGroup(t *testing.T) {
	const oven = "{ user: oven, passwords: [jan] }"
	for _, nodes := range [][]string{{"hub"}, {"a", "b", "c"}} {
		runWith(t, nodes, func(c *chain) {
			c.apply(group("leeds", till("own"), scale) + group("plant", oven))
			c.open("leeds", ownTill)
			plant := c.open("plant", ownTill)
			c.apply(group("leeds", scale) + group("plant", oven))
			c.hub.PowerCut()
			c.hub.Start()
			time.Sleep(time.Minute)

			c.apply(group("plant", oven) + everyShop(scale))
			york := c.open("york", ownTill)
			c.wantSale(false, york, "mine")
			_, err := c.login(york, "manager", "his")
			c.Must("log in as a user whom no plan has named", err)

			c.apply(group("plant, leeds", oven) + everyShop(scale))
			c.wantSale(true, plant, "mine") // a shop brings no removals into another group
		})
	}
}

func TestRemovalReachesAShopThatIsMoved(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(group("plant", scale) + everyShop(till("own"), scale))
		plant := c.open("plant", ownTill)
		c.apply(group("plant", scale) + everyShop(scale))
		c.wantSale(true, plant, "mine")

		c.wantRefusal(everyShop(scale), "--skip-unready", "password own of till is in use by")
		c.apply(everyShop(scale), "--skip-unready")
		c.wantSale(true, plant, "mine")
		if r := c.apply(everyShop(scale), "--force"); !strings.Contains(fmt.Sprint(r.Changes), "has removed user till") {
			c.T.Errorf("changes: %v", r.Changes)
		}
		c.wantSale(false, plant, "mine")
		if r := c.apply(everyShop(scale)); len(r.Changes) > 0 {
			c.T.Errorf("a second apply: %v", r.Changes)
		}
	})
}

func TestRestoredHubGivesASpareNoWithdrawnPassword(t *testing.T) {
	for _, revoked := range []bool{false, true} {
		run(t, func(c *chain) {
			c.apply(everyShop(till("jan")))
			shop := c.open("leeds", consent)
			backup, err := c.hub.Backup()
			c.Must("back up", err)
			c.apply(everyShop(till("feb")))
			c.hub.Stop()
			c.hub.Restore(backup)
			c.hub.Start()
			c.wantAlarms("plan_unapplied")
			shop.Stop()
			if revoked {
				c.answer(c.hub, upkeep.RevokeCommand, "leeds")
			}
			req := planning.InviteRequest{Name: "leeds", Replace: !revoked, Valid: time.Hour}
			var got planning.InviteResponse
			if err := c.hub.Do(req.Command(), req, &got); !strings.Contains(fmt.Sprint(err), "apply the newest fleet file") {
				c.T.Fatalf("got %v, want a refusal", err)
			}

			c.apply(everyShop(till("feb")), "--force")
			req.Yes = true
			c.Must("invite", c.hub.Do(req.Command(), req, &got))
			spare := c.Edge(consent, "spare")
			c.Must("join", spare.Join(got.Tokens[0].Token))
			time.Sleep(settle)
			c.wantSale(false, spare, password("jan", "leeds", "till"))
			c.wantSale(true, spare, password("feb", "leeds", "till"))
		})
	}
}

func TestGroupOfARevokedShopIsExplained(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		c.open("hull", consent)
		c.answer(c.hub, upkeep.RevokeCommand, "hull")
		w := c.apply(group("hull, york", till("feb"))).Warnings
		if len(w) != 2 || !strings.HasSuffix(w[0], "only after `hub edges replace`: hull") || !strings.HasSuffix(w[1], "an earlier group: york") {
			c.T.Errorf("warnings: %q", w)
		}
		c.wantSale(true, c.replace("hull", consent), password("feb", "hull", "till"))
	})
}

func TestRemovalReachesARestoredEdge(t *testing.T) {
	for _, asks := range []bool{false, true} {
		run(t, func(c *chain) {
			c.apply(everyShop(scale))
			shop := c.open("leeds", ownTill)
			backup, err := shop.Backup()
			c.Must("back up", err)
			c.apply(everyShop(till("own"), scale))
			c.apply(everyShop(scale), "--force")
			shop.Stop()
			shop.Restore(backup)
			if asks { // the removal needs the owner's consent, although the rest of the plan is as before
				shop.Configure(ownTill+"\nlink { plan: ask }", "")
			}
			shop.Start()
			time.Sleep(time.Minute)
			c.wantSale(asks, shop, "mine")
		})
	}
}

func TestUserThatAnOfflineShopNeverGotIsNotRemoved(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(scale))
		shop := c.open("leeds", ownTill)
		shop.Stop()
		time.Sleep(time.Minute)
		c.apply(everyShop(till("own"), scale))
		c.apply(everyShop(scale))
		shop.Start()
		time.Sleep(time.Minute)
		c.wantSale(true, shop, "mine")
	})
}

func TestNamedLineServesOneUser(t *testing.T) {
	run(t, func(c *chain) {
		const other = "{ user: oven, passwords: legacy }"
		hash := secret.FastHash("fixed")
		c.saveSecret("legacy", "oven:"+hash)
		c.wantMistake(everyShop(till("legacy"), other), `no line for user "till"`)
		c.apply(everyShop(other))
		shop := c.open("leeds", consent)
		oven, err := c.login(shop, "oven", "fixed")
		c.Must("log in", err)
		c.wantMistake(everyShop(till("legacy"), other), "remove the name and its colon")

		c.saveSecret("legacy", hash)
		c.apply(everyShop(till("legacy"), other))
		c.wantSale(true, shop, "fixed")
		c.Must("stay connected", oven.Flush())
	})
}

func TestCopiedSecretIsReported(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		c.saveSecret("copy", keyOf("jan"))
		for _, step := range []struct {
			passwords string
			warns     bool
		}{{"feb", false}, {"feb, copy", true}, {"copy", false}} {
			advice := fmt.Sprint(c.apply(everyShop(till(step.passwords))).Advice)
			if strings.Contains(advice, "the secrets copy and jan are equal") != step.warns {
				c.T.Errorf("%+v: %s", step, advice)
			}
		}
	})
}

func TestStolenPasswordDoesNotReachTheNewComputer(t *testing.T) {
	for _, how := range []string{"replace", "invite", "replace after set"} {
		t.Run(how, func(t *testing.T) {
			run(t, func(c *chain) {
				c.apply(everyShop(till("jan")))
				c.open("leeds", consent).Stop()
				if how == "replace after set" {
					req := planning.SetRequest{Pattern: "leeds"}
					req.Edit.HubAPI = new(true)
					c.answer(c.hub, req.Command(), req)
				}
				c.answer(c.hub, upkeep.RevokeCommand, "leeds")
				next := strings.Replace(everyShop(till("feb")), "clients", `live: [{ up: "alarm.>" }], clients`, 1)
				c.apply(next)

				var spare *scenario.Machine
				if how == "invite" {
					spare = c.Edge(consent, "spare")
					c.join(spare, "leeds")
				} else {
					spare = c.replace("leeds", consent)
				}
				c.wantSale(false, spare, password("jan", "leeds", "till"))
				c.wantSale(true, spare, password("feb", "leeds", "till"))
				r, err := c.try(next)
				c.Must("apply", err)
				if edited := how == "replace after set"; (len(r.Changes) > 0) != edited {
					c.T.Errorf("a second apply: %+v", r)
				}
			})
		})
	}
}

func TestReadmittedShopKeepsAnExportThatMayHaveABacklog(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		c.answer(c.hub, upkeep.RevokeCommand, "leeds")
		c.apply(strings.Replace(everyShop(till("jan")), `["pos.>"], to: SALES`, `["stock.>"], to: STOCK`, 1), "--yes")
		c.wantSale(true, shop, password("jan", "leeds", "till"))
		c.join(shop, "leeds")
		if st, ok := c.hub.Node().Engine.StreamOf("$G", "SALES"); !ok || st.DurableState().Msgs != 1 {
			c.T.Error("the hub lacks the sale")
		}
		c.wantAlarms("plan_skipped")
	})
}

func TestRebuiltHubWithANewSecretLocksNobodyOut(t *testing.T) {
	run(t, func(c *chain) {
		c.apply(everyShop(till("jan")))
		shop := c.open("leeds", consent)
		c.hub.Kill()
		c.hub.ReplaceDisk(simdisk.Image{})
		c.hub.Start()
		c.saveSecret("jan", keyOf("substitute"))
		c.apply(everyShop(till("jan")))
		c.join(shop, "leeds")
		for range 2 {
			c.wantSale(true, shop, password("jan", "leeds", "till"))
			c.wantAlarms("plan_unapplied")
			shop.Stop()
			shop.Start()
		}

		c.apply(everyShop(till("jan, feb")))
		c.wantSale(true, shop, password("feb", "leeds", "till"))
		c.apply(everyShop(till("feb")), "--force", "--yes")
		c.wantSale(false, shop, password("jan", "leeds", "till"))
	})
}

func TestSubstituteSecretLocksNobodyOut(t *testing.T) {
	for _, linked := range []bool{true, false} {
		run(t, func(c *chain) {
			c.apply(everyShop(till("jan")))
			shop := c.open("leeds", consent)
			backup, err := c.hub.Backup()
			c.Must("back up", err)
			c.apply(everyShop(till("feb")))
			nc := c.stay(shop, password("feb", "leeds", "till"))
			wantAdvice := func(text string) {
				c.T.Helper()
				c.wantAlarms("plan_unapplied")
				r, err := c.hub.Edges()
				c.Must("edges", err)
				if reason := r.Edges[0].Plan.Reason; !strings.Contains(reason, text) || strings.Contains(reason, "--force") {
					c.T.Fatalf("the edge says %q, want %q", reason, text)
				}
				c.Must("sell", sell(nc))
			}
			force := planning.SetRequest{Pattern: "leeds", Force: true}

			c.hub.Stop()
			c.hub.Restore(backup)
			if !linked {
				c.Cut(shop, c.hub)
			}
			c.hub.Start()
			if linked {
				wantAdvice("this plan lacks password feb of till")
				if err := c.hub.Do(force.Command(), force, new([]planning.SetResult)); !strings.Contains(fmt.Sprint(err), "password feb of till is in use") {
					c.T.Fatalf("set --force: %v", err)
				}
			}
			c.saveSecret("feb", keyOf("substitute"))
			c.apply(everyShop(till("feb")), "--force")
			c.Net.Heal()
			wantAdvice("the hub's secret feb is not the one")
			if linked {
				c.answer(c.hub, force.Command(), force)
				wantAdvice("the hub's secret feb is not the one")
			}

			c.saveSecret("feb", keyOf("feb"))
			if r := c.apply(everyShop(till("feb"))); !strings.Contains(fmt.Sprint(r.Changes), "the passwords of feb now come from") {
				c.T.Errorf("changes: %v", r.Changes)
			}
			c.wantAlarms("")
			c.Must("sell", sell(nc))
			c.saveSecret("feb", keyOf("substitute"))
			c.wantMistake(everyShop(till("feb")), "differs from what the hub has")
			c.wantSale(true, c.replace("leeds", consent), password("feb", "leeds", "till"))
		})
	}
}
