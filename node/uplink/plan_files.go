package uplink

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/nats-io/nkeys"

	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/export"
)

// Three files in an edge's store describe the hub that it has joined. joined.conf says how to reach
// the hub, plan.conf holds the hub's settings for this edge, and link.conf holds the choices of the
// edge's owner. See sync/plans/README.md.

// followsPlan is the line in joined.conf that marks plan.conf as valid. Stores have this very text, so it
// must not change.
const followsPlan = "# The edge follows plan.conf. The exports below are a copy, for versions without plans.\n"

// needsChoices is the line in joined.conf that says that link.conf denies subjects. plan.conf has the refused
// entries too, so they would start if link.conf were lost.
const needsChoices = "# link.conf denies subjects, so the edge has no link without that file.\n"

// planHead is the comment that precedes the JSON in plan.conf. The plan comes from the hub and is
// untrusted. So that file is never given to the configuration parser, which would follow includes
// and expand variables.
const planHead = "# The hub's plan for this edge. Do not edit it: change it at the hub, with `hub edges set`.\n"

// joinedStore has these files: in the store directory, or for a clustered site in its cluster.
type joinedStore struct {
	dir     string
	disk    vfs.Disk // may be nil for reading
	site    bool
	cluster Cluster // nil unless the site is one
}

func storeOf(c *config.Config, disk vfs.Disk) joinedStore {
	return joinedStore{dir: c.JetStream.StoreDir, disk: disk}
}

func (u *Uplink) store() joinedStore {
	return joinedStore{u.node.Config().JetStream.StoreDir, u.node.Machine().Disk, u.site != nil, u.cluster()}
}

func (s joinedStore) path(name string) string { return filepath.Join(s.dir, name) }

func (s joinedStore) readFile(name string) ([]byte, error) {
	if s.cluster != nil {
		return s.cluster.ReadFile(name)
	}
	return os.ReadFile(s.path(name))
}

func (s joinedStore) writeFile(name string, text []byte) error {
	if s.cluster != nil {
		return s.cluster.WriteFile(name, text)
	}
	return s.disk.WriteFile(s.path(name), text)
}

// remove deletes a file, if it exists.
func (s joinedStore) remove(name string) error {
	if s.cluster != nil {
		return s.cluster.WriteFile(name, nil)
	}
	if err := s.disk.Remove(s.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// key returns the device key, as [auth.LoadDevice] does.
func (s joinedStore) key(kept export.StateStore, log *slog.Logger) (nkeys.KeyPair, error) {
	switch {
	case s.cluster != nil:
		return s.cluster.Key()
	case s.site:
		return auth.LoadKey(s.path(auth.SiteFile), kept, log)
	}
	return auth.LoadDevice(s.dir, kept, log)
}

// setJoined is [config.Config.SetJoined], within the limits of a cluster.
func (s joinedStore) setJoined(c *config.Config, h *config.JoinedHub) {
	if s.cluster != nil {
		h.Cluster = s.cluster.Limits(c, h.Exports)
	}
	c.SetJoined(h)
}

// read returns the hub that the edge has joined, or nil if there is none. If only the plan is
// unreadable, it returns both the error and the hub, with a nil Plan.
func (s joinedStore) read() (*config.JoinedHub, error) {
	h := &config.JoinedHub{File: s.path(config.JoinedFile)}
	text, err := s.readFile(config.JoinedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		h.Uplink, h.Exports, err = config.Joined(h.File, text)
	}
	if err != nil {
		return nil, &planFileError{
			File: h.File, What: "cannot read which hub the edge has joined: " + err.Error(),
			Remedy: "let this user read it, or get a new invitation with `hub edges replace` and join again",
		}
	}
	if h.Choices, _, err = s.readChoices(); err != nil {
		return nil, err // do not continue without link.conf: without its `deny` list, the edge could send what its owner forbids
	}
	if !hasPlanFile(text) {
		h.Plan = config.PlanOf(h.Exports)
		return h, nil
	}
	file := s.path(config.PlanFile)
	if text, err = s.readFile(config.PlanFile); err == nil {
		var exports []config.Export
		if h.Plan, exports, err = decodePlan(bytes.TrimSpace(bytes.TrimPrefix(text, []byte(planHead)))); err == nil {
			h.Exports = exports
			return h, nil
		}
	}
	return h, &planFileError{File: file, What: "cannot read the hub's plan, so only its exports run: " + err.Error(), Remedy: "the hub sends it again when the edge links"}
}

func hasPlanFile(joined []byte) bool {
	return bytes.Contains(joined, []byte("\n"+strings.TrimSpace(followsPlan)))
}

// planFileError is an error in joined.conf, plan.conf or link.conf.
type planFileError config.Problem

func (p *planFileError) Error() string { return (*config.Problem)(p).String() }

// decodePlan parses a plan and its exports, and checks both.
func decodePlan(data []byte) (*plan.Plan, []config.Export, error) {
	p, err := plan.Decode(data)
	if err != nil {
		return nil, nil, err
	}
	exports, err := config.ParseExports(p.Exports)
	if err != nil {
		return nil, nil, err
	}
	return p, exports, nil
}

// readChoices reads the owner's choices from link.conf. The file does not exist if the edge joined
// with a release that predates plans.
func (s joinedStore) readChoices() (c config.Choices, exists bool, _ error) {
	file := s.path(config.LinkFile)
	text, err := s.readFile(config.LinkFile)
	missing := errors.Is(err, fs.ErrNotExist)
	if missing || err == nil && len(bytes.TrimSpace(text)) == 0 {
		joined, _ := s.readFile(config.JoinedFile) // read reports a failure
		if bytes.Contains(joined, []byte(strings.TrimSpace(needsChoices))) {
			return c, true, &planFileError{File: file, What: "the file is missing or empty, and it has denied subjects to the hub", Remedy: "restore it, or write `link { deny: [...] }` into a new one"}
		}
	}
	if missing {
		return c, false, nil
	}
	if err == nil {
		c, err = config.ParseChoices(file, text)
	}
	if err != nil {
		return c, true, &planFileError{File: file, What: "cannot read what the edge permits its hub: " + err.Error(), Remedy: "correct the file, or let this user read it"}
	}
	return c, true, nil
}

func (s joinedStore) writeChoices(c config.Choices) error {
	return s.writeFile(config.LinkFile, c.Text())
}

func (s joinedStore) writePlan(p *plan.Plan) error {
	return s.writeFile(config.PlanFile, fmt.Appendf(nil, "%s%s\n", planHead, p.Packed()))
}

// copyExports replaces the exports in joined.conf with the given ones, which come from the plan. They
// run if plan.conf becomes unreadable, so the edge goes on storing its messages. If the file lacks the
// followsPlan line, copyExports changes it only if adopt is true.
func (s joinedStore) copyExports(exports []plan.Export, adopt bool) error {
	file := s.path(config.JoinedFile)
	old, err := s.readFile(config.JoinedFile)
	if err != nil || !adopt && !hasPlanFile(old) {
		return err
	}
	up, _, err := config.Joined(file, old)
	if err != nil {
		return err
	}
	choices, _, err := s.readChoices()
	if err != nil {
		return err
	}
	head, _, _ := strings.Cut(strings.NewReplacer(followsPlan, "", needsChoices, "").Replace(string(old)), "\nexports: [\n")
	text := withPlan(head, choices, exports)
	if same, _, err := config.Joined(file, text); err != nil || !reflect.DeepEqual(same, up) { // the file was edited by hand, so rebuild it from scratch
		w := invite.Welcome{Name: up.Name, NameToken: up.NameToken}
		text = withPlan(string(w.Config(&invite.Token{URLs: up.URLs, Pins: strings.Fields(up.Pinned)})), choices, exports)
		if same, _, err = config.Joined(file, text); err != nil || !reflect.DeepEqual(same, up) {
			return cmp.Or(err, fmt.Errorf("%s was edited; move `exports` to its end, or remove them", file))
		}
	}
	if bytes.Equal(text, old) {
		return nil
	}
	return s.writeFile(config.JoinedFile, text)
}

// withPlan returns the contents of joined.conf: head, the two comment lines, and a copy of the
// plan's exports.
func withPlan(head string, choices config.Choices, exports []plan.Export) []byte {
	head = strings.TrimRight(head, "\n") + "\n"
	if len(choices.Deny) > 0 {
		head += needsChoices
	}
	return []byte(head + followsPlan + invite.ExportsConfig(exports))
}
