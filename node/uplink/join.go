package uplink

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"

	"petiole/internal/base/escape"
	"petiole/internal/base/network"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/storagetool"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
	"petiole/sync/transport/tcp"
)

// JoinVariable is the environment variable that may hold an invitation token.
const JoinVariable = "PETIOLE_JOIN"

func ReadToken(text string) (*invite.Token, error) {
	if lines := strings.Count(strings.TrimSpace(text), " join "); lines > 1 {
		return nil, node.Exit(node.ExitData, fmt.Errorf("there are %d tokens: give each edge its own", lines))
	}
	t, err := invite.Parse(text)
	if err != nil {
		return nil, node.Exit(node.ExitData, fmt.Errorf("%w: copy the whole line that `hub invite` printed", err))
	}
	return t, nil
}

// JoinHub registers an edge with the hub that issued the invitation token t. cfg is the edge's own
// configuration. JoinHub saves the hub's response in the edge's store. The parameter given holds
// the choices of the edge's owner, which are added to those already saved there. JoinHub is safe to
// repeat. Its errors carry exit codes.
func JoinHub(ctx context.Context, m node.Machine, cfg *config.Config, t *invite.Token, given config.Choices, name string, log *slog.Logger) (*invite.Welcome, error) {
	m = m.WithDefaults()
	dir := cfg.JetStream.StoreDir
	if err := m.Disk.MkdirAll(dir); err != nil {
		return nil, node.StoreError(dir, err)
	}
	if err := storagetool.CheckReset(dir); err != nil {
		return nil, node.Exit(node.ExitCannotStore, err)
	}
	return storeOf(cfg, m.Disk).join(ctx, m.Network, cfg, t, given, name, log)
}

// join is [JoinHub] for a store that exists.
func (s joinedStore) join(ctx context.Context, via network.Network, cfg *config.Config, t *invite.Token, given config.Choices, name string, log *slog.Logger) (*invite.Welcome, error) {
	device, err := s.key(nil, log)
	if errors.Is(err, fs.ErrPermission) {
		return nil, node.Exit(node.ExitCannotStore, fmt.Errorf("this user may not use the store: run the command as the user that runs the edge, or as root (%w)", err))
	}
	if err != nil {
		return nil, node.Exit(node.ExitCannotStore, fmt.Errorf("device key: %w", err))
	}
	choices, chosen, err := s.readChoices()
	if err != nil {
		return nil, node.Exit(node.ExitConfig, err)
	}
	_, own := cfg.Own()
	way := link.JoinOptions{
		URLs: t.URLs, TLS: auth.ClientTLS{Pinned: strings.Join(t.Pins, " ")}, Device: device, Secret: t.Secret.String(),
		Name: name, Site: s.site, Software: node.Version, Network: via,
		TCP: &tcp.Transport{Network: via}, Only: own.Transport, Proxy: proxyOf(cmp.Or(given.Proxy, own.Proxy, choices.Proxy), log),
	}
	answer, err := link.Join(ctx, way)
	if err != nil {
		return nil, joinError(err)
	}
	w := &invite.Welcome{NoResend: !s.rebuilt(t) && (given.NoResend || s.formerHubKeeps(ctx, t, way))}
	file := s.path(config.JoinedFile)
	err = json.Unmarshal(answer, w)
	text := w.Config(t)
	if err == nil {
		_, _, err = config.Joined(file, text)
	}
	if err != nil {
		return nil, fmt.Errorf("this edge cannot parse the configuration from the hub: update the edge, and join again with the same token (%w)", err)
	}
	if choices.HasConsent() && s.leavesHub(t) { // consent is given to one hub
		choices.Logs, choices.Upgrades, chosen = nil, nil, false
	}
	if !chosen || given.Plan != "" || len(given.Deny) > 0 || given.Proxy != "" || given.HasConsent() {
		choices.SetConsent(given)
		choices.Proxy = cmp.Or(given.Proxy, choices.Proxy)
		choices.Plan = cmp.Or(given.Plan, choices.Plan, plan.Accept)
		choices.Deny = slices.Compact(slices.Sorted(slices.Values(append(choices.Deny, given.Deny...))))
		err = s.writeChoices(choices)
	}
	if err == nil {
		err = s.saveJoin(w, t, choices.AddTo(*own))
	}
	if err != nil {
		return nil, node.Exit(node.ExitCannotStore, fmt.Errorf("the hub has admitted this edge, but the result cannot be saved: %w; free disk space, or let this user write there, and join again with the same token", err))
	}
	return w, nil
}

// joined returns the hub that the store has joined, or nil.
func (s joinedStore) joined() *config.Uplink {
	text, err := s.readFile(config.JoinedFile)
	if err != nil {
		return nil
	}
	up, _, err := config.Joined(config.JoinedFile, text)
	if err != nil {
		return nil
	}
	up.NoResend = invite.NoResend(text)
	return up
}

// rebuilt reports whether the token is from another hub at an address of the joined one. That has taken its place, and
// lacks its messages.
func (s joinedStore) rebuilt(t *invite.Token) bool {
	up := s.joined()
	return up != nil && s.leavesHub(t) && slices.ContainsFunc(t.URLs, func(url string) bool { return slices.Contains(up.URLs, url) })
}

// formerHubKeeps reports whether a join with the token leaves a hub that still runs, and so has the messages that it
// has acknowledged. A repeated join keeps the first one's finding. way leads to the token's hub.
func (s joinedStore) formerHubKeeps(ctx context.Context, t *invite.Token, way link.JoinOptions) bool {
	up := s.joined()
	if up == nil || !s.leavesHub(t) {
		return up != nil && up.NoResend
	}
	way.URLs, way.TLS, way.TCP = up.URLs, auth.ClientTLS{Pinned: strings.Join(s.hubOf(up), " ")}, &tcp.Transport{Network: way.Network}
	return link.Answers(context.WithoutCancel(ctx), way) // the join may have used up the time
}

// Moves reports whether a join with the token leaves the former hub its messages, so that the new one may double them.
func Moves(cfg *config.Config, t *invite.Token) bool { return storeOf(cfg, nil).moves(t) }

func (s joinedStore) moves(t *invite.Token) bool { return s.leavesHub(t) && !s.rebuilt(t) }

// saveJoin saves the joined hub's address and its plan (the settings that the hub gives this edge)
// in the store. The plan replaces any saved one, even if its timestamp is older, but inherits its passwords.
func (s joinedStore) saveJoin(w *invite.Welcome, t *invite.Token, own plan.Local) error {
	p, _, err := decodePlan(w.Packed())
	if err != nil { // the plan is too new for this edge: use only the exports
		p = &plan.Plan{Exports: w.Exports}
	}
	if former, _ := s.read(); former != nil && former.Plan != nil && former.Uplink.Name == w.Name { // an unreadable plan has no passwords
		inheritPasswords(p, former.Plan)
	}
	// Remove the previous plan first. Otherwise a crash could leave the old hub's plan together
	// with the new hub's address.
	if err := s.remove(config.PlanFile); err != nil {
		return err
	}
	if _, _, err := decodePlan(p.Packed()); err != nil { // these exports would not be valid in a plan, so only joined.conf gets them
		return s.writeFile(config.JoinedFile, w.Config(t))
	}
	head := (&invite.Welcome{Name: w.Name, NameToken: w.NameToken, NoResend: w.NoResend}).Config(t)
	own.Deny = config.ExpandDenials(own.Deny, w.Name, w.NameToken)
	choices, _, err := s.readChoices()
	if err != nil {
		return err
	}
	if err := s.writeFile(config.JoinedFile, withPlan(string(head), choices, plan.Merge(&own, p).Exports)); err != nil {
		return err
	}
	return s.writePlan(p)
}

// joinError explains a failed join and adds the exit code.
func joinError(err error) error {
	var (
		refused *frame.Error
		cert    *auth.CertError
	)
	switch {
	case errors.As(err, &cert):
		return node.Exit(node.ExitUnavailable, fmt.Errorf("another hub answers at %s: its certificate %s is not the one in the invitation; check the address, or get a new invitation if the hub was reinstalled", cert.URL, cert.Actual))
	case errors.As(err, &refused) && refused.Code == frame.CodeAuth:
		return node.Exit(node.ExitRefused, errors.New(escape.Line(refused.Text)))
	case refused != nil:
		return node.Exit(node.ExitUnavailable, fmt.Errorf("the hub cannot admit this edge now, and the invitation is still valid: %s", escape.Line(refused.Text)))
	}
	return node.Exit(node.ExitUnavailable, fmt.Errorf("the hub was not reached, and the invitation is still valid: %w", err))
}
