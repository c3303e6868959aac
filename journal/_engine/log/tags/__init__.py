"""Tags: indexes of events by values that the application derives from them.

The data table `TAGS` is a cache that only the application's code can compute. It has these rows:

    value             changed by each commit with an event that has this value; commands guard it
    value + position  one event with this value
    mark              which events have their rows, for one declaration of a tag; commands guard it
    TAG_COMPLETE      the tags for which every writer has to add rows; each append to a stream guards it
    TAG_RESETS        changed by each reset of a stream; commands guard it

Consider a tag that is declared after some of its events were stored:

1. `tag_declarations` derives the key of its mark from its name and the stored names of its events. The row is absent.
2. The first read calls `building`, which adds the tag to `TAG_COMPLETE`. That makes every writer's next guard fail.
3. In `appending`, a writer that has the tag puts the rows of each new event in that event's commit. A writer that lacks
   the tag first removes it from `TAG_COMPLETE`, and marks it as behind. So no writer can hide an event. A writer with
   another declaration of the tag does that only for an event to which the two may give different values.
4. `building` adds the rows of the events from before step 2, a page at a time, and `marks` records the progress. The
   range is fixed, so the build ends however busy the writers are. The tag's function runs outside of the commits.
5. `reading` finds the events through their rows. If the tag has fallen behind, it repeats from step 2.

`needs` tells `compact` which streams the tags need, and `checking` compares the rows with the events.

A guard compares positions, so each write of a mark has a `TagsRecord`. Commands must not guard `TAG_COMPLETE`, because
their guard would replace that of their own append.
"""
