package nettest

// Shape is a partition of five members in which majorities overlap, so that no side is clearly the
// minority. Members are identified by their positions, 0 to 4.
type Shape struct {
	Name     string
	Connects func(i, j int) bool
}

var (
	// Ring connects each member to its two neighbors. Every member reaches a different majority.
	Ring = Shape{"ring", func(i, j int) bool { return (i-j+6)%5 <= 2 }}
	// Bridge separates two pairs, which both reach the member at position 2.
	Bridge = Shape{"bridge", func(i, j int) bool { return (i-2)*(j-2) >= 0 }}

	Shapes = []Shape{Ring, Bridge}
)

// Cuts calls cut for each direction that the shape blocks between members, which are in the order of their positions.
func Cuts[T any](s Shape, members []T, cut func(from, to T)) {
	for i, from := range members {
		for j, to := range members {
			if !s.Connects(i, j) {
				cut(from, to)
			}
		}
	}
}
