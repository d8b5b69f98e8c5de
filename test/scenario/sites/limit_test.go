package sites

import (
	"os"
	"path/filepath"
	"testing"

	"petiole/hub/fleet/commands/upkeep"
	"petiole/internal/config"
	"petiole/test/scenario"
)

func (w *world) inviteSite(above *scenario.Machine, name string) (token string) {
	w.Await("invite "+name, func() (err error) {
		token, err = above.Invite(name, exporting("SALES"))
		return err
	})
	return token
}

// Each refused token works once the cause is gone.
func TestAtMostThreeTiers(t *testing.T) {
	run(t, func(w *world) {
		plant, other := w.Hubs("", "plant")[0], w.Hubs("", "other")[0]
		token := w.inviteSite(w.office, "plant")
		w.wantError(w.office.Join(token), "cannot join itself")
		w.Must("join", plant.Join(token))

		below, above := w.inviteSite(plant, "other"), w.inviteSite(plant, "office")
		w.wantError(other.Join(below), "admits only edges")
		w.wantError(w.office.Join(above), "this hub has sites")
		w.Must("leave", plant.Leave(true))
		w.Must("join", other.Join(below))

		w.office.PowerCut()
		w.office.Start()
		w.wantError(w.office.Join(above), "hub edges revoke")
		w.Must("revoke", w.office.Do(upkeep.RevokeCommand, "plant", &upkeep.Revocation{}))
		w.Must("join", w.office.Join(above))
	})
}

// Joins that overlap can leave a hub with both a head office and a site. Neither link then connects.
func TestEachConnectionChecksTheTiers(t *testing.T) {
	run(t, func(w *world) {
		plant, shop := w.Hubs("", "plant")[0], w.Hubs("", "shop")[0]
		w.join(plant, w.office, "plant", exporting("SALES"))
		joined, err := os.ReadFile(filepath.Join(plant.Disk.Dir, config.JoinedFile))
		w.Must("read the join", err)
		w.Must("leave", plant.Leave(true))
		w.join(shop, plant, "shop", exporting("SALES"))
		plant.Stop()
		plant.EditStore(func(dir string) {
			w.Must("put the join back", os.WriteFile(filepath.Join(dir, config.JoinedFile), joined, 0o600))
		})
		plant.Start()
		w.wantCheck(shop, "admits only edges")
		w.wantCheck(plant, "this hub has sites")
		w.Must("revoke", plant.Do(upkeep.RevokeCommand, "shop", &upkeep.Revocation{}))
		w.shows("the link", "true", func() any { return w.row().Online })
	})
}

func TestSiteHasNoRemotes(t *testing.T) {
	run(t, func(w *world) {
		plant, _ := w.addPlant()
		plant.Configure(`leafnodes { remotes: [{ url: "nats-leaf://127.0.0.1:1" }] }`, "")
		w.wantError(plant.Reload(), "hub leave")
	})
}
