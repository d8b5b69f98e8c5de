package host

import (
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
	"petiole/sync/session"
)

// Feature is a part of a hub that has a folder of its own. Package hub lists the features, and calls them in that order.
// The node's lock orders Start, Reload and Stop. The other methods run at any time, also before Start.
type Feature interface {
	// Start runs when the node's start can no longer fail, so Stop will follow.
	Start()
	// Reload runs after each reload, also after a refused one, and after Stop.
	Reload()
	Stop()

	// Describe adds the feature's state to a status. It does not wait.
	Describe(*admin.Status)
	// Problems lists the mistakes in its settings, of which a start and a reload warn. It does not wait.
	Problems() health.List
	// Survey adds what other nodes know to a status, and returns the problems. It may wait briefly.
	Survey(*admin.Status) health.List

	// Commands lists the admin commands that need no listener for edges.
	Commands() commands.Table
	// EdgeCommands lists the others. They wait while the listener restarts. l is nil at a node that accepts no edges.
	// To learn their roles, the hub also passes a zero listener.
	EdgeCommands(l *Listener) commands.Table
}

// Idle is a [Feature] that does nothing. A feature embeds it, and overrides the methods that it needs.
type Idle struct{}

func (Idle) Start()                                {}
func (Idle) Reload()                               {}
func (Idle) Stop()                                 {}
func (Idle) Describe(*admin.Status)                {}
func (Idle) Problems() health.List                 { return nil }
func (Idle) Survey(*admin.Status) health.List      { return nil }
func (Idle) Commands() commands.Table              { return nil }
func (Idle) EdgeCommands(*Listener) commands.Table { return nil }

// LinkFeature is a [Feature] with a service on the link of each edge.
type LinkFeature interface {
	// OpenService returns the service for a new listener.
	OpenService(*registry.Registry) LinkService
}

// LinkService lives as long as one listener. If that fails to start, neither Start nor Close is called.
type LinkService interface {
	// Attach registers the service with the session of an edge that has logged in.
	Attach(*session.Session, *auth.Identity)
	// Describe adds a linked edge's state to its entry in the fleet's report.
	Describe(*auth.Identity, *fleet.Edge)
	Start()
	// Close runs after the links have ended.
	Close()
}
