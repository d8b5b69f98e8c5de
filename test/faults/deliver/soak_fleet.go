//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

const (
	plantUser  = "machine"
	secretName = "first"
	shift      = 20 * time.Minute // the plants are shut for so long, and then open for so long
	openShifts = 3
)

// fleetFile serves head office and the site alike.
const fleetFile = `secrets: %[1]q
hours: [{ edges: ["*"], %[2]s, close: [DATA, SUMS] }]
groups: [
  { edges: [%[3]s], link { linger: "1s" }, imports: [CMD]
    exports: [{ stream: DATA, to: DATA }, { stream: SUMS, to: SUMS }] }
  { edges: ["plant*"], prefix: "{name}", link { linger: "1s" }
    exports: [
      { subjects: "data.>", to: DATA }
      { subjects: "temp.>", to: SUMS, reduce: "every=10s stats=sum" }
    ]
    imports: [{ stream: CMD, filter: "{name}.cmd.>", deliver: true }]
    orders: [{ to: "job.{user}.>", within: "1h" }]
    clients { users: [{ user: %[4]s, passwords: [%[5]s], permissions { publish: ["data.>", "temp.>"], subscribe: ["cmd", "cmd.>", "job", "job.>"] } }] } }
]
`

// applyFleet gives the hubs their fleet file.
func (c *company) applyFleet(ctx context.Context, dir string) error {
	c.secret = filepath.Join(dir, secretName)
	file, err := rig.WriteFile(dir, "fleet.conf", fmt.Sprintf(fleetFile, dir, openingHours(time.Now()), siteName, plantUser, secretName))
	if err := errors.Join(err, os.WriteFile(c.secret, []byte(rand.Text()+rand.Text()), 0o600)); err != nil {
		return err
	}
	for _, hub := range []*server{c.nodes[0], c.site} {
		if _, err := hub.command(ctx, "", "fleet", "apply", file); err != nil {
			return err
		}
	}
	return nil
}

// openingHours returns the keys zone and open. The plants publish while they are shut too, which would raise an
// alarm across midnight. So it chooses the zone whose day has just begun.
func openingHours(now time.Time) string {
	west := (now.UTC().Hour()+12)%24 - 12
	at := now.In(time.FixedZone("", -west*3600))
	var spans []string
	for range openShifts {
		spans = append(spans, at.Add(shift).Format("15:04")+"-"+at.Add(2*shift).Format("15:04"))
		at = at.Add(2 * shift)
	}
	return fmt.Sprintf(`zone: "Etc/GMT%+d", open: "Mo-Su %s"`, west, strings.Join(spans, ","))
}

// login returns the arguments with which mosquitto's clients log in at a plant.
func (c *company) login(ctx context.Context, name string) ([]string, error) {
	out, err := rig.Output(ctx, c.site.program, "fleet", "secret", c.secret, "--user", plantUser, name)
	_, password, _ := strings.Cut(out, name+","+plantUser+",")
	return []string{"-u", plantUser, "-P", strings.TrimSpace(password)}, err
}
