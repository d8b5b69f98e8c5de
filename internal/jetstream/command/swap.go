package command

import "time"

// Headers that tell an edge's two computers apart during a swap. The hub adds one of them to a retained or Sparkplug
// message before it proposes that. Both have the time of the new computer's join, as in RFC 3339.
const (
	HeaderOldComputer = "Petiole-Old-Computer"
	HeaderNewComputer = "Petiole-New-Computer"
)

// NewComputerFor is how long after its join a computer's messages get [HeaderNewComputer]. Later ones differ
// enough from the old computer's by [HeaderTime], even if the clocks are hours apart.
const NewComputerFor = 48 * time.Hour
