package rollout

import (
	"context"
	"sync/atomic"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/hub/host/member"
	"petiole/internal/fleet"
	"petiole/node"
	"petiole/node/ops/admin"
)

// releasesService carries pieces of programs, so it is no [host.Call]: JSON would make them a third larger.
const releasesService = "edges.releases"

// Feature gives each listener a [Driver], and serves `hub edges upgrade`.
type Feature struct {
	host.Idle
	host   *host.Host
	driver atomic.Pointer[Driver] // of the latest listener; nil before the first
}

// NewFeature returns the feature.
func NewFeature(h *host.Host) *Feature {
	f := &Feature{host: h}
	h.OnJoin(func(m *member.Node) { m.Mesh.Serve(releasesService, f.serve) })
	return f
}

// OpenService implements [host.LinkFeature].
func (f *Feature) OpenService(invited *registry.Registry) host.LinkService {
	h := f.host
	d := New(Options{Registry: invited, Disk: h.Machine().Disk, StoreDir: h.Config().JetStream.StoreDir, Version: node.Version, Peers: peers{h}, Log: h.Log})
	f.driver.Store(d)
	return d
}

// EdgeCommands implements [host.Feature].
func (f *Feature) EdgeCommands(l *host.Listener) commands.Table {
	if l == nil {
		return nil
	}
	t, o := commands.Table{}, &operator{l, f.driver.Load()}
	t.Add(admin.Viewer, o.upgrade, ProgressCommand)
	t.Add(admin.Admin, o.upgrade, upgradeCheckCommand, upgradeUploadCommand, upgradeCommand, StopCommand, ResumeCommand)
	return t
}

// Progress is [Driver.Progress]. The node must have had a listener.
func (f *Feature) Progress(seen []fleet.Edge) *fleet.Rollout { return f.driver.Load().Progress(seen) }

func (f *Feature) serve(ctx context.Context, _ string, request []byte) ([]byte, error) {
	if d := f.driver.Load(); d != nil && d.running.Load() {
		return d.Serve(ctx, request)
	}
	return nil, nil
}

// peers implements [Peers].
type peers struct{ host *host.Host }

func (p peers) Names() (names []string) {
	for _, peer := range p.host.Peers() {
		names = append(names, peer.Name)
	}
	return names
}

func (p peers) Versions() (versions []string) {
	for _, peer := range p.host.Peers() {
		versions = append(versions, peer.Version)
	}
	return versions
}

func (p peers) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	return p.host.Member().Mesh.Call(ctx, node, releasesService, request)
}
