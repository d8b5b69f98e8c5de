package scenario

import (
	"context"
	"log/slog"
	"path/filepath"
	"time"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
)

// socket returns the program's admin socket. Using it boots a machine that is off.
func (m *Machine) socket() admin.Socket {
	return admin.Socket{Path: filepath.Join(m.Disk.Dir, admin.SocketName), Network: m.site.Net.Host(m.Name)}
}

// Status does what the command `status` does.
func (m *Machine) Status() (admin.Status, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	return m.socket().Ask(ctx)
}

// Do runs an admin command.
func (m *Machine) Do(command string, request, answer any) error {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	return m.socket().Do(ctx, command, request, answer)
}

// Reload does what `--signal reload` does.
func (m *Machine) Reload() error {
	if n := m.Node(); n != nil {
		return n.ReloadFile()
	}
	return admin.ErrNotRunning
}

// Edges does what `hub edges` does.
func (m *Machine) Edges() (r fleet.Report, err error) {
	err = m.Do(overview.EdgesCommand, nil, &r)
	return r, err
}

// Ack does what `edge ack` and `hub ack` do.
func (m *Machine) Ack(code health.Code) error { return m.Do(admin.AckCommand, code, &health.List{}) }

// AckEdges does what `hub edges ack` does.
func (m *Machine) AckEdges(pattern string, code health.Code) error {
	return m.Do(upkeep.AckCommand, tracker.AckRequest{Pattern: pattern, Code: code}, &tracker.AckResult{})
}

// Set does what `hub edges set --force --yes` does.
func (m *Machine) Set(pattern string, edit registry.Edit) error {
	request := &planning.SetRequest{Pattern: pattern, Edit: edit, Force: true, Yes: true}
	return m.Do(request.Command(), request, &[]planning.SetResult{})
}

// Invite does what `hub invite` does, and returns the token.
func (m *Machine) Invite(name string, rights registry.Rights) (token string, _ error) {
	return m.invite(&planning.InviteRequest{Name: name, Rights: rights})
}

// Replace does what `hub edges replace` does, and returns the token.
func (m *Machine) Replace(name string) (token string, _ error) {
	return m.invite(&planning.InviteRequest{Name: name, Replace: true})
}

// Retire is like Replace, with --collect or with the reason of --close.
func (m *Machine) Retire(name string, collect bool, reason string) (token string, _ error) {
	return m.invite(&planning.InviteRequest{Name: name, Replace: true, Collect: collect, Close: reason})
}

func (m *Machine) invite(request *planning.InviteRequest) (token string, _ error) {
	request.Valid = time.Hour
	response := &planning.InviteResponse{}
	if err := m.Do(request.Command(), request, response); err != nil {
		return "", err
	}
	return response.Tokens[0].Token, nil
}

// Join does what `edge join` does beside a running edge, or `hub join`.
func (m *Machine) Join(token string) error { return m.JoinWith(token, config.Choices{}) }

// JoinWith is Join with flags.
func (m *Machine) JoinWith(token string, flags config.Choices) error {
	if m.program.Program == config.Hub {
		return m.Do(uplink.JoinCommand, uplink.JoinRequest{Token: token, Choices: flags, Timeout: Patience / 2}, &uplink.JoinResult{})
	}
	t, err := uplink.ReadToken(token)
	if err != nil {
		return err
	}
	cfg, err := config.Load(m.ConfigFile, config.Edge)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if _, err := uplink.JoinHub(ctx, m.hardware(), cfg, t, flags, m.Name, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	return m.Do(uplink.LinkCommand, nil, &uplink.LinkResult{})
}

// Leave does what `hub leave` does.
func (m *Machine) Leave(force bool) error {
	return m.Do(uplink.LeaveCommand, uplink.LeaveRequest{Force: force}, new(string))
}
