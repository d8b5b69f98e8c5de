package uplinkcli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/uplink"
)

// keptText describes the delivered messages that an edge would send to another hub, or is "" if it keeps none.
// Only a running edge can count them.
func keptText(ctx context.Context, cfg *config.Config) string {
	st, err := admin.Socket{Path: node.SocketPath(cfg)}.Ask(ctx)
	if err == nil && st.Hub != nil {
		return countText(uplink.Kept(st.Hub))
	}
	keeps := func(x config.Export) bool { return !plan.HasKeys(x.Stream) }
	if slices.ContainsFunc(cfg.Exports, keeps) {
		return "the kept messages"
	}
	return ""
}

func countText(kept uint64) string {
	if kept == 0 {
		return ""
	}
	return "the kept messages (up to " + fleet.Number(kept) + ")"
}

// warnOfResend names what another hub gets again. kept is a result of keptText.
func warnOfResend(cmd *cobra.Command, p config.Program, kept string) {
	if kept != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: the former hub does not answer, so this one also gets %s that it had. "+
			"If both fill the same table or stream, these arrive twice; --no-resend would have left them out\n", p, kept)
	}
}

// warnOfRebuilt says so if a join has ignored --no-resend.
func warnOfRebuilt(cmd *cobra.Command, p config.Program, ignored bool) {
	if ignored {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: --no-resend has no effect, because this hub has the former hub's address. It counts as rebuilt, and gets the kept messages\n", p)
	}
}
