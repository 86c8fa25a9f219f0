package harness

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// WithoutGap returns the calls and the history as they would be if a recovery had not raised the revision from one
// number to another. The history checker requires consecutive revisions.
func (r Record) WithoutGap(from, raised int64) Record {
	renumber := func(revision int64) int64 {
		if revision >= raised {
			return revision - (raised - from)
		}
		return revision
	}
	visit := func(name string, value protoreflect.Value) protoreflect.Value {
		if strings.HasSuffix(name, "revision") {
			return protoreflect.ValueOfInt64(renumber(value.Int()))
		}
		return value
	}
	var closed Record
	for _, c := range r.Calls {
		own := *c
		own.Request, own.Revision = Rewrite(proto.CloneOf(c.Request), visit), renumber(c.Revision)
		if c.Reply != nil {
			own.Reply = Rewrite(proto.CloneOf(c.Reply), visit)
		}
		closed.Calls = append(closed.Calls, &own)
	}
	for _, e := range r.History {
		closed.History = append(closed.History, Rewrite(proto.CloneOf(e), visit))
	}
	return closed
}

// Rewrite changes the scalar fields of a message and of all messages in it.
func Rewrite[M proto.Message](message M, change func(string, protoreflect.Value) protoreflect.Value) M {
	fields := message.ProtoReflect()
	fields.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Message() == nil:
			fields.Set(field, change(string(field.Name()), value))
		case field.IsList():
			for i := range value.List().Len() {
				Rewrite(value.List().Get(i).Message().Interface(), change)
			}
		default:
			Rewrite(value.Message().Interface(), change)
		}
		return true
	})
	return message
}
