package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/cli"
	"petiole/hub/rollout"
	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/node/ops/admin"
)

// uploadTimeout limits each request of an upload, which may come from a laptop on a slow line.
const uploadTimeout = 5 * time.Minute

func upgradeCommand(f *cli.Flags) *cobra.Command {
	var (
		hours                []string
		stop, resume, asJSON bool
	)
	c := &cobra.Command{
		Use:   "upgrade [PATTERN FILE]",
		Short: "Roll a signed release out to edges, or show its progress",
		Long: `Upgrade the invited edges that match PATTERN, also those that join later, to the release in
FILE. Each edge checks the signature, tries the new program, and goes back if that fails. One
edge begins, and each success lets one more try at a time. Failures stop the rollout.

  hub edges upgrade 'store-*' petiole-0.10.0.release --at 02:00-05:00
  hub edges upgrade             show the progress

A new rollout replaces the last. Repeat the command to let failed edges try again.`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case stop && resume, (stop || resume) && len(args) > 0:
				return usage("--stop and --resume apply to the whole rollout: give one of them, without PATTERN and FILE")
			case len(args) != 2 && (len(args) > 0 || cmd.Flags().Changed("at")):
				return usage("give a pattern in quotes and a file, as in: hub edges upgrade 'store-*' petiole-0.10.0.release")
			case len(hours) > 1, len(hours) == 1 && strings.TrimSpace(hours[0]) == "":
				return usage("give --at once, with hours such as 02:00-05:00, or none")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var progress *fleet.Rollout
			switch {
			case len(args) == 2:
				progress, err = startUpgrade(f, cmd, args[0], args[1], cmp.Or(hours...))
			case stop:
				err = f.Do(cmd, rollout.StopCommand, struct{}{}, &progress)
			case resume:
				err = f.Do(cmd, rollout.ResumeCommand, struct{}{}, &progress)
			default:
				err = f.Do(cmd, rollout.ProgressCommand, struct{}{}, &progress)
			}
			if err != nil {
				return err
			}
			if asJSON {
				return cli.WriteJSON(cmd.OutOrStdout(), progress)
			}
			_, err = io.WriteString(cmd.OutOrStdout(), progressText(progress))
			return err
		},
	}
	c.Flags().StringArrayVar(&hours, "at", nil, "begin trials only within these `hours` of the edges' local time, such as 02:00-05:00")
	c.Flags().BoolVar(&stop, "stop", false, "pause the downloads, and begin no further trial")
	c.Flags().BoolVar(&resume, "resume", false, "continue after --stop or after failures")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON, with every edge")
	return c
}

func startUpgrade(f *cli.Flags, cmd *cobra.Command, pattern, path, hours string) (*fleet.Rollout, error) {
	in, err := os.Open(path)
	if err != nil {
		return nil, usage("%v: give the pattern first, and then the release's file", err)
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return nil, err
	}
	file, err := release.Open(in, info.Size())
	if err != nil {
		return nil, usage("%s: %v", path, err)
	}
	return rollout.Begin(func(command string, request, answer any) error {
		ctx, cancel := admin.WithPatience(cmd.Context(), uploadTimeout)
		defer cancel()
		return f.DoContext(ctx, cmd, command, request, answer)
	}, file, pattern, hours)
}

// progressText has the summary, a line for each failure, and one for each group of other edges.
func progressText(r *fleet.Rollout) string {
	if r == nil {
		return "No upgrade has been started. Start one with `hub edges upgrade PATTERN FILE`.\n"
	}
	lines := []string{r.Summary()}
	for _, e := range r.Edges {
		if e.State == fleet.UpgradeFailed {
			lines = append(lines, failureText(r, e))
		}
	}
	for _, e := range r.Former {
		lines = append(lines, fmt.Sprintf("%s had failed before it was revoked or replaced: %s.", e.Name, strings.TrimSuffix(e.Reason, ".")))
	}
	lines = append(lines, groupLines(r.Edges)...)
	if r.Hours != "" {
		lines = append(lines, fmt.Sprintf("Trials begin only at %s, by the edges' local time. A rollback may restart an edge later.", r.Hours))
	}
	switch {
	case r.State == fleet.RolloutStopped:
		advice := "Continue with --resume, or give it up with --stop."
		if slices.ContainsFunc(r.Edges, func(e fleet.RolloutEdge) bool { return e.State == fleet.UpgradeFailed && e.Running != r.Version }) {
			advice += " Repeat the whole command to retry failed edges."
		}
		lines = append(lines, advice)
	case r.State == fleet.RolloutPaused:
		lines = append(lines, "Continue with --resume.")
	case r.Trouble != "":
		lines = append(lines, r.Trouble)
	}
	return strings.Join(lines, "\n") + "\n"
}

func failureText(r *fleet.Rollout, e fleet.RolloutEdge) string {
	outcome := "is back at " + e.Running
	switch e.Running {
	case "":
		outcome = "has failed"
	case r.Version:
		outcome = "has failed, and runs " + e.Running + " until you send a higher version"
	}
	return fmt.Sprintf("%s %s: %s. See `hub edges logs %s --kept`.", e.Name, outcome, strings.TrimSuffix(e.Reason, "."), escape.ShellWord(e.Name))
}

// groupLines has one line for the edges that share a state and a reason, unless they have a result.
func groupLines(edges []fleet.RolloutEdge) (lines []string) {
	const maxNames = 3
	labels := map[fleet.UpgradeState]string{
		fleet.UpgradeTrying: "on trial", fleet.UpgradeReady: "ready", fleet.UpgradeFetching: "downloading", fleet.UpgradeWaiting: "waiting",
		fleet.UpgradeRefused: "refused", fleet.UpgradeOff: "not possible", fleet.UpgradeImpossible: "not possible",
	}
	var groups []string
	names := map[string][]string{}
	for _, e := range edges {
		group, listed := labels[e.State]
		if !listed {
			continue
		}
		if e.Reason != "" {
			group += ": " + e.Reason
		}
		if names[group] == nil {
			groups = append(groups, group)
		}
		names[group] = append(names[group], e.Name)
	}
	for _, group := range groups {
		all := names[group]
		line := strings.Join(all[:min(len(all), maxNames)], ", ")
		if len(all) > maxNames {
			line += fmt.Sprintf(" and %d more", len(all)-maxNames)
		}
		lines = append(lines, line+": "+group)
	}
	return lines
}
