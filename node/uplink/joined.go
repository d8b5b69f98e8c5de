package uplink

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

// AddJoinedHub adds to cfg the hub that the edge has joined, and the plan (the settings) that this
// hub gave the edge. It reads both from the edge's store. It does nothing if cfg already names a
// hub. If the saved hub is unreadable, it adds a warning instead, so that the edge still serves its
// clients.
func AddJoinedHub(cfg *config.Config) {
	if cfg.Uplink != nil || !cfg.JetStream.Enabled || cfg.JetStream.StoreDir == "" {
		return
	}
	storeOf(cfg, nil).addTo(cfg)
}

func (s joinedStore) addTo(cfg *config.Config) {
	h, err := s.read()
	if h != nil {
		s.setJoined(cfg, h)
	}
	if p, ok := errors.AsType[*planFileError](err); ok {
		cfg.Warnings = append(cfg.Warnings, (*config.Problem)(p))
		if h == nil {
			cfg.HubUnknown = p.Error()
		}
	}
}

// LinkCommand is the admin command that makes a running edge connect to the hub that it has joined.
const LinkCommand = "link"

// LinkResult is the response to [LinkCommand].
type LinkResult struct {
	Connected bool   `json:"connected"`
	Hub       string `json:"hub,omitempty"`
	Error     string `json:"error,omitempty"`
}

// linkTime is how long [LinkCommand] waits for the connection to the hub.
const linkTime = 5 * time.Second

// linkJoined reloads the edge's configuration, which then includes the joined hub, and waits for
// the link.
func (u *Uplink) linkJoined(ctx context.Context) (any, error) {
	if u.site != nil {
		return u.linkSite(ctx)
	}
	if !u.node.Reloadable() {
		return nil, errors.New("it is embedded in another program, which must restart it")
	}
	u.plans.offer.Store(nil) // forget the last plan received over the link, so that the plan that the join has saved takes effect
	if err := u.node.ReloadFile(); err != nil {
		return nil, err
	}
	// Restart the link to skip its reconnect delay, because the hub may have refused the edge until
	// now. On the new connection the hub also sends its plan again, if the plan has changed since
	// the join.
	if err := u.node.RestartLink(); err != nil {
		return nil, err
	}
	l := u.link.Load()
	if l == nil {
		return nil, errors.New("it has no link now; its log says why")
	}
	ctx, cancel := context.WithTimeout(ctx, linkTime)
	defer cancel()
	l.Await(ctx)
	st := l.Status()
	return LinkResult{Connected: st.Connected, Hub: st.HubName, Error: st.LastError}, nil
}

// nameAtHub returns the name by which the hub knows the edge whose public device key is device. An
// edge without a name is named after that key. The server ID would not do, because it changes at
// each start.
func (u *Uplink) nameAtHub(device string) string {
	c := u.node.Config()
	switch {
	case c.Uplink != nil && c.Uplink.Name != "":
		return c.Uplink.Name
	case c.ServerName == "" && device != "":
		return fmt.Sprintf("edge-%.10s", device)
	}
	return u.node.Broker.Name()
}

// tokenAtHub is nameAtHub as the subject token that the hub uses.
func (u *Uplink) tokenAtHub(device string) string {
	if up := u.node.Config().Uplink; up != nil && up.NameToken != "" {
		return up.NameToken
	}
	return plan.Token(u.nameAtHub(device))
}

// showUnlinked tells the clients that the link is down, if the configuration has the edge's name. Otherwise
// only the device key gives that.
func (u *Uplink) showUnlinked() {
	if c := u.node.Config(); c.Uplink == nil {
		u.hubState.set("", false)
	} else if c.Uplink.Name != "" || c.ServerName != "" {
		u.hubState.set(u.tokenAtHub(""), false)
	}
}

// join is [JoinHub] within the running node.
func (u *Uplink) join(ctx context.Context, t *invite.Token, given config.Choices) (*invite.Welcome, error) {
	if err := u.checkJoin(t, given); err != nil {
		return nil, err
	}
	before := u.node.Config()
	w, err := u.store().join(ctx, u.node.Machine().Network, before, t, given, u.node.Broker.Name(), u.node.Log)
	if err == nil {
		u.announceExports(before)
	}
	return w, err
}

// joinPause is the delay between attempts to join a hub.
const joinPause = 10 * time.Second

func (u *Uplink) joinAtStart(ctx context.Context) {
	u.JoinIfNew(ctx, os.Getenv(JoinVariable), JoinVariable)
}

// JoinIfNew joins the hub of the token in text if the edge has no hub yet. It retries until the hub answers,
// because a machine may boot before its network is up. The log and the status report a failure, and call the token source.
func (u *Uplink) JoinIfNew(ctx context.Context, text, source string) {
	if text == "" || u.node.Engine == nil || u.node.Config().Uplink != nil {
		return
	}
	t, err := ReadToken(text)
	for err == nil {
		u.awaitTurn(ctx)
		if u.node.Config().Uplink != nil {
			return
		}
		attempt, cancel := context.WithTimeout(ctx, time.Minute)
		w, failure := u.join(attempt, t, config.Choices{})
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case failure == nil:
			u.node.Log.Info("joined the hub", "name", w.Name)
			if _, err := u.linkJoined(ctx); err != nil {
				u.node.Log.Error("joined the hub, but cannot start the link; restart this edge", "error", err)
			}
			return
		case errors.Is(failure, ErrOwnToken): // the hub shares its environment with one of its edges
			u.node.Log.Info("ignoring an invitation that this hub has made", "token", source)
			return
		case node.ExitCode(failure) == node.ExitUnavailable:
			u.reportJoinFailure(source, failure)
			u.node.Log.Warn("cannot join the hub yet; retrying", "error", failure)
			retry.Sleep(ctx, joinPause)
		default:
			err = failure
		}
	}
	u.reportJoinFailure(source, err)
	u.node.Log.Error("cannot join the hub; clients are still served", "token", source, "error", err)
}

// reportJoinFailure makes the status show a failed join as a broken link.
func (u *Uplink) reportJoinFailure(source string, err error) {
	if u.node.Config().Uplink != nil { // `edge join` has succeeded meanwhile
		return
	}
	u.joinFailure.Store(new(fmt.Errorf("cannot join by %s: %w", source, err)))
	_ = u.node.RestartLink() // without a hub, it fails only during a stop
}
