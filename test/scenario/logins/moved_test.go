package logins

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

const (
	oven        = `{ user: oven, passwords: [jan], permissions { publish: "topic oven/#", subscribe: "topic cmd/oven/#" } }`
	screen      = `{ user: screen, passwords: [jan], permissions { publish: "topic alive/#", subscribe: "topic oven/#" } }`
	ovenExports = `exports: [{ subjects: ["topic oven/#"], to: OVENS, prefix: "{name}" }, `
)

// withOvens adds the export of the oven's topics to a group.
func withOvens(group string) string { return strings.Replace(group, "exports: [", ovenExports, 1) }

// publishAtYork publishes one message at QoS 1.
func (c *chain) publishAtYork(york *scenario.Machine, user, topic string) {
	device, _ := c.device(york, user, password("jan", "york", user))
	device.Publish(mqtttest.Message{Topic: topic, QoS: 1})
	device.Disconnect()
	time.Sleep(settle)
}

func (c *chain) wantOneBatch() {
	c.T.Helper()
	if st, ok := c.hub.Node().Engine.StreamOf("$G", "OVENS"); !ok || st.DurableState().Msgs != 1 {
		c.T.Error("the hub lacks the oven's message")
	}
}

func TestMovedUserNeedsItsExport(t *testing.T) {
	run(t, func(c *chain) {
		bakery := withOvens(group("leeds", oven, screen))
		c.apply(bakery + everyShop(till("jan")))
		c.open("leeds", consent)
		york := c.open("york", consent+mqttPort)
		c.apply(bakery + everyShop(till("jan"), screen))
		c.publishAtYork(york, "screen", "alive/screen")
		c.wantAlarms("")

		moved := everyShop(till("jan"), screen, oven)
		c.wantRefusal(bakery+moved, "--yes", "york gets a user for oven.>, but no export")
		c.apply(bakery + withOvens(moved))
		c.publishAtYork(york, "oven", "oven/batch")
		c.wantOneBatch()
		c.wantAlarms("")
	})
}

func TestMachineMovesBetweenGroupsThatHaveItsUser(t *testing.T) {
	for _, remedy := range []string{"export", "ack"} {
		t.Run(remedy, func(t *testing.T) {
			run(t, func(c *chain) {
				bakery, others := withOvens(group("leeds", oven, screen)), everyShop(oven, screen)
				c.apply(bakery + others)
				york := c.open("york", consent+mqttPort)
				c.publishAtYork(york, "screen", "alive/screen")
				c.wantAlarms("")

				c.publishAtYork(york, "oven", "oven/batch")
				c.wantAlarms("export_missing")
				if remedy == "export" {
					c.apply(bakery + withOvens(others))
					c.publishAtYork(york, "oven", "oven/batch")
					c.wantOneBatch()
				} else {
					c.Must("acknowledge", c.hub.Ack(health.ExportMissing))
					c.apply(bakery + everyShop(oven, screen, till("jan")))
				}
				c.wantAlarms("")
			})
		})
	}
}

func TestMachineMovesToAGroupThatExportsAPart(t *testing.T) {
	run(t, func(c *chain) {
		selling := strings.Replace(oven, `publish: "topic oven/#"`, `publish: ["topic oven/#", "topic pos/#"]`, 1)
		bakery := withOvens(group("leeds", selling))
		c.apply(bakery + everyShop(selling))
		york := c.open("york", consent+mqttPort)
		c.publishAtYork(york, "oven", "oven/batch")
		c.wantAlarms("export_missing")
		c.apply(bakery + withOvens(everyShop(selling)))
		c.wantAlarms("")
	})
}

func TestMachineMovesToAGroupWithANarrowerExport(t *testing.T) {
	run(t, func(c *chain) {
		bakery := withOvens(group("leeds", oven))
		counting := strings.Replace(withOvens(everyShop(oven)), `subjects: ["topic oven/#"]`, `subjects: ["topic oven/count"]`, 1)
		c.apply(bakery + counting)
		york := c.open("york", consent+mqttPort)
		c.publishAtYork(york, "oven", "oven/batch")
		c.wantAlarms("export_missing")
		c.apply(bakery + withOvens(everyShop(oven)))
		c.wantAlarms("")
	})
}

func TestWhichNewUsersAreQuestioned(t *testing.T) {
	const users = `clients { users: [{ user: %s, passwords: [jan], permissions { publish: [%s], subscribe: "cmd.>" } }] }`
	const ovens, confirm = `exports: [{ subjects: ["oven.>"], to: OVENS }]`, "--yes"
	const both = `exports: [{ subjects: ["oven.*.count", "oven.*.temp"], to: OVENS }]`
	for name, tt := range map[string]struct{ rights, leeds, york, want string }{
		"one right of two":     {`"oven.>", "pos.>"`, ovens, sales, confirm},
		"one export of two":    {`"oven.a.>"`, both, `exports: [{ subjects: ["oven.*.count"], to: OVENS }]`, confirm},
		"live at the old edge": {`"oven.>"`, `live: [{ up: "oven.>" }]`, sales, confirm},
		"left out":             {`"oven.a.>"`, ovens, `exports: [{ subjects: ["oven.>"], except: ["oven.a.>"], to: OVENS }]`, confirm},
		"a narrower export":    {`"oven.a.>"`, ovens, `exports: [{ subjects: ["oven.*.count"], to: OVENS }]`, confirm},
		"wide rights":          {`">"`, ovens, sales, confirm},
		"a stream before":      {`"oven.>"`, `exports: [{ stream: OVENS, to: OVENS }]`, sales, confirm},
		"only the API before":  {`"$JS.API.>"`, `exports: [{ stream: OVENS, to: OVENS }]`, sales, ""},
		"a part left out":      {`"oven.>"`, ovens, `exports: [{ subjects: ["oven.>"], except: ["oven.*.debug"], to: OVENS }]`, ""},
		"wide, same exports":   {`">"`, ovens, ovens, ""},
		"an exported stream":   {`"oven.>"`, ovens, `exports: [{ stream: OVENS, to: OVENS }]`, confirm},
		"live at the new edge": {`"oven.>"`, ovens, `live: [{ up: "oven.>" }]`, ""},
		"no parent topic":      {`"topic oven/#"`, `exports: [{ subjects: ["topic oven/#"], to: OVENS }]`, ovens, ""},
		"a local heartbeat":    {`"oven.>", "alive.>", "$JS.API.INFO"`, ovens, ovens, ""},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(c *chain) {
				file := func(yorksUser string) string {
					const groups = "{ edges: [leeds], %s, " + users + " }\n{ edges: [york], %s, " + users + " }"
					return fmt.Sprintf(groups, tt.leeds, "oven", tt.rights, tt.york, yorksUser, tt.rights)
				}
				c.apply(file("other"))
				c.open("leeds", consent)
				c.open("york", consent)
				r, err := c.try(file("oven"))
				c.Must("apply", err)
				if got := strings.Join(r.Needs, " "); got != tt.want {
					c.T.Errorf("got %q, want %q: %+v", got, tt.want, r)
				}
			})
		})
	}
}

// Head office knows neither the users of a plant's gateways nor their exports.
func TestMachineMovesUpFromAPlant(t *testing.T) {
	run(t, func(c *chain) {
		const hull = `{ edges: [hull], exports: [{ stream: OVENS, to: OVENS }] }` + "\n"
		c.apply(hull + everyShop(till("jan")))
		plant := c.Hubs(consent, "hull")[0]
		time.Sleep(settle)
		c.join(plant, "hull")
		york := c.open("york", consent+mqttPort)
		c.apply(hull + everyShop(till("jan"), screen)) // no machine can come from a plant without gateways

		token, err := plant.Invite("gateway", registry.Rights{Streams: []string{"OVENS"}})
		c.Must("invite the gateway", err)
		c.Must("join the plant", c.Edge("", "gateway").Join(token))
		time.Sleep(2 * time.Minute)
		moved := everyShop(till("jan"), screen, oven)
		c.wantRefusal(hull+moved, "--yes", "york gets a user for oven.>, but no export")
		c.apply(hull + withOvens(moved))
		c.publishAtYork(york, "oven", "oven/batch")
		c.wantOneBatch()
	})
}

func TestMovedUserWithTheEdgesNameInItsTopics(t *testing.T) {
	run(t, func(c *chain) {
		named := strings.NewReplacer("topic oven/#", "topic oven/{name}/#")
		bakery := named.Replace(withOvens(group("leeds", oven)))
		c.apply(bakery + everyShop(till("jan")))
		york := c.open("york", consent+mqttPort)
		c.apply(bakery + named.Replace(everyShop(till("jan"), oven)))
		c.publishAtYork(york, "oven", "oven/york/batch")
		c.wantAlarms("export_missing")
	})
}
