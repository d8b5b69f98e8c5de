package rollout

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
	"petiole/node/ops/admin"
)

// The admin commands of `hub edges upgrade` that take nothing. Each returns a [fleet.Rollout], or null.
const (
	ProgressCommand = "upgrade-progress"
	StopCommand     = "upgrade-stop"
	ResumeCommand   = "upgrade-resume"
)

// The admin commands that [Begin] sends, in this order.
const (
	upgradeCheckCommand  = "upgrade-check"  // upgradeRequest; nothing
	upgradeUploadCommand = "upgrade-upload" // [Piece]; nothing
	upgradeCommand       = "upgrade"        // upgradeRequest; [fleet.Rollout]
)

type upgradeRequest struct {
	Release release.Signed `json:"release"`
	Pattern string         `json:"pattern"`
	Hours   string         `json:"hours,omitempty"`
}

// Begin uploads a release, and starts its rollout. do sends one admin command to the hub.
func Begin(do func(command string, request, answer any) error, file *release.File, pattern, hours string) (progress *fleet.Rollout, _ error) {
	request := upgradeRequest{file.Signed, pattern, hours}
	if err := do(upgradeCheckCommand, request, &struct{}{}); err != nil { // a mistake should not cost an upload
		return nil, err
	}
	for _, p := range file.Manifest.Programs {
		packed := file.Packed(p)
		for offset := int64(0); offset < p.Size; offset += PieceSize {
			piece := Piece{Release: file.Signed, Hash: p.Hash, Offset: offset, Data: make([]byte, min(PieceSize, p.Size-offset))}
			if _, err := io.ReadFull(packed, piece.Data); err != nil {
				return nil, fmt.Errorf("read the release: %w", err)
			}
			if err := do(upgradeUploadCommand, piece, &struct{}{}); err != nil {
				return nil, err
			}
		}
	}
	err := do(upgradeCommand, request, &progress)
	return progress, err
}

// operator serves the commands.
type operator struct {
	*host.Listener
	driver *Driver
}

// upgrade runs one of the commands above.
func (s *operator) upgrade(ctx context.Context, name string, request []byte) (_ any, err error) {
	switch name {
	case upgradeCheckCommand:
		_, err := s.checkUpgrade(request)
		return struct{}{}, err
	case upgradeUploadCommand:
		var piece Piece
		if err := commands.Decode(request, &piece); err != nil {
			return nil, err
		}
		return struct{}{}, s.driver.Upload(ctx, piece)
	case upgradeCommand:
		var q upgradeRequest
		q, err = s.checkUpgrade(request)
		if err == nil {
			err = s.driver.Order(ctx, q.Release, q.Pattern, plan.Schedule(q.Hours))
		}
	case StopCommand:
		err = s.Registry.PauseRollout(admin.CallerOf(ctx))
	case ResumeCommand:
		err = s.Registry.ResumeRollout(admin.CallerOf(ctx))
	}
	if err != nil {
		return nil, err
	}
	return s.driver.Progress(s.Scope.Report().Edges), nil
}

// checkUpgrade decodes and checks a request, and gives its hours their canonical form.
func (s *operator) checkUpgrade(request []byte) (q upgradeRequest, _ error) {
	if err := commands.Decode(request, &q); err != nil {
		return q, err
	}
	hours, err := plan.ParseSchedule(cmp.Or(q.Hours, "none"))
	if err != nil {
		return q, commands.Usage("--at %.40q: %v", q.Hours, err)
	}
	if last, _ := s.Registry.Rollout(); q.Hours == "" && last.Hours != "" && bytes.Equal(last.Signed.Text, q.Release.Text) {
		return q, commands.Usage("this release was ordered with hours: repeat --at '%s', or let edges restart at any time with --at none", last.Hours)
	}
	q.Hours = string(hours)
	if registry.CheckName(q.Pattern) != nil {
		return q, commands.Usage("%.200q is no pattern of edges' names: write one such as 'store-*'", q.Pattern)
	}
	if err := s.driver.Check(q.Release); err != nil {
		return q, err
	}
	return q, s.Registry.CheckPattern(q.Pattern)
}
