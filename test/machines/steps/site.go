//go:build linux

package steps

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"

	"petiole/test/faults/rig"
)

// Shop is the name of the invited edge.
const Shop = "shop"

// Site is a [rig.Site] whose edge joins by invitation.
type Site struct{ rig.Site }

// NewSite configures a hub that takes edges at that host. It starts nothing.
func NewSite(dir, host string, p rig.Programs) (*Site, error) {
	s := &Site{rig.Site{Dir: dir, Programs: p, StartTimeout: Patience}}
	if err := s.Prepare(); err != nil {
		return nil, err
	}
	s.LinkAddr = host + ":7423"
	_, err := rig.WriteFile(dir, "hub.conf", fmt.Sprintf("listen: %q\njetstream { store_dir: %q }\nedges { listen: %q }\n", s.HubAddr, s.HubStore, s.LinkAddr))
	return s, err
}

// AtHub runs a command of the hub, and returns its standard output.
func (s *Site) AtHub(ctx context.Context, args ...string) (string, error) {
	return rig.Output(ctx, s.Programs.Hub, append(args, "-c", filepath.Join(s.Dir, "hub.conf"))...)
}

// AtEdge runs a command of the edge, and returns its standard output.
func (s *Site) AtEdge(ctx context.Context, args ...string) (string, error) {
	return rig.Output(ctx, s.Programs.Edge, append(args, "-c", filepath.Join(s.Dir, "edge.conf"))...)
}

// Invite returns the token of a shop that exports its sales.
func (s *Site) Invite(ctx context.Context, flags ...string) (string, error) {
	out, err := s.AtHub(ctx, append([]string{"invite", Shop, "--url", s.LinkAddr, "--export", Subjects + "=" + Stream, "--keep", "7d"}, flags...)...)
	if err != nil {
		return "", err
	}
	token := regexp.MustCompile(`edge join (\S+)`).FindStringSubmatch(out)
	if token == nil {
		return "", fmt.Errorf("the invitation has no token: %s", out)
	}
	return token[1], nil
}
