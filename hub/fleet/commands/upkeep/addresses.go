package upkeep

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/link"
)

// ForgetAddressCommand takes an [AddressRequest], and returns a [logins.ForgetResult].
const ForgetAddressCommand = "forget-address"

// AddressRequest names the address of an edge's clients.
type AddressRequest struct {
	Edge    string `json:"edge"` // a name or a device key
	Address string `json:"address"`
}

// forgetAddress makes an edge forget the known clients at an address. An old computer that the hub collects forgets them too.
func (s *Service) forgetAddress(ctx context.Context, req AddressRequest) (done logins.ForgetResult, _ error) {
	addr, err := clientAddress(req.Address)
	if err != nil {
		return done, err
	}
	d, invited := commands.FindInvited(s.Registry, req.Edge)
	report := change.ReportsByKey(s.Scope.Report().Edges)[d.Key]
	if !invited || report == nil {
		return done, fmt.Errorf("no invited edge %.128q has linked: `hub edges` lists those that have", req.Edge)
	}
	if err := checkForgets(report); err != nil {
		return done, err
	}
	computers := []*fleet.Edge{report}
	if old := report.Collected; old != nil && checkForgets(old) == nil {
		computers = []*fleet.Edge{old, report} // a client that has not moved is connected to the old one
	}
	for _, e := range computers {
		users, err := s.forgetAt(ctx, e, addr)
		if err != nil {
			return done, err
		}
		done.Users = append(done.Users, users...)
	}
	if len(done.Users) == 0 {
		return done, fmt.Errorf("edge %q knows no user at %s: `hub edges --secret NAME` lists the addresses", d.Name, addr)
	}
	slices.Sort(done.Users)
	done.Users = slices.Compact(done.Users)
	event := registry.Event{
		By:      admin.CallerOf(ctx),
		Command: "forget",
		Pattern: req.Edge,
		Edges:   []string{d.Name},
		Changes: []string{"- clients at " + addr},
	}
	if err := s.Registry.Record(event); err != nil {
		return done, fmt.Errorf("the address is forgotten, but the history may not say so: %w", err)
	}
	return done, nil
}

// clientAddress returns an address as edges report it.
func clientAddress(text string) (string, error) {
	if text == logins.InProcess {
		return text, nil
	}
	ip, err := netip.ParseAddr(text)
	if err != nil || len(ip.Zone()) > maxZone || escape.Line(text) != text {
		return "", commands.Usage("%.80q is no IP address: give one without a port, as `hub edges --secret NAME` lists them", text)
	}
	return ip.Unmap().String(), nil
}

// maxZone bounds the name of an interface in an IPv6 address.
const maxZone = 64

// checkForgets returns an error unless a computer can be asked to forget an address.
func checkForgets(e *fleet.Edge) error {
	switch {
	case !e.Online:
		return node.Exit(node.ExitUnavailable, fmt.Errorf("edge %q is not linked, and only the edge can forget its clients: try again when it is", e.Name))
	case e.Logins == nil:
		return fmt.Errorf("edge %q reports no clients, because its file lacks `link { clients: true }`: end an alarm about them with `hub edges ack`", e.Name)
	}
	return nil
}

// forgetAt returns the users that one computer has known at the address.
func (s *Service) forgetAt(ctx context.Context, e *fleet.Edge, addr string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, SourcesTimeout)
	defer cancel()
	result, err := s.Scope.ForgetAddress(ctx, e.Node, link.ForgetCall{Account: e.Account, Edge: e.ID, Addr: addr})
	switch {
	case err != nil:
		return nil, node.Exit(node.ExitUnavailable, fmt.Errorf("edge %q: %.300s; try again", e.Name, escape.Line(err.Error())))
	case result.Connected:
		return nil, fmt.Errorf("a client at %s is connected to edge %q: switch it off first, or give it its new password", addr, e.Name)
	}
	return result.Users, nil
}
