"""A course has limited seats, and a student takes at most three courses."""

from msgspec import Struct

from journal import Refused, Tag, Transaction

COURSES_PER_STUDENT = 3


class Offered(Struct, tag=True):
    course: str
    seats: int


class Enrolled(Struct, tag=True):
    course: str
    student: str


offers = Tag("offers", Offered, lambda event: event.course)
by_course = Tag("course", Enrolled, lambda event: event.course)
by_student = Tag("student", Enrolled, lambda event: event.student)

Event = Offered | Enrolled
TAGS = [offers, by_course, by_student]


def offer(tx: Transaction, course: str, seats: int) -> None:
    """Open a course, or change its number of seats."""
    if len(tx.read(by_course(course))) > seats:
        raise Refused("more students have already enrolled")
    tx.append(f"course-{course}", Offered(course, seats))


def enroll(tx: Transaction, course: str, student: str) -> None:
    latest = tx.read(offers(course), limit=1, backwards=True)
    if not latest:
        raise Refused("there is no such course")
    if len(tx.read(by_course(course))) >= latest[0].data.seats:
        raise Refused("the course is full")

    taken = [event.data.course for event in tx.read(by_student(student))]
    if course in taken:
        raise Refused("the student has already enrolled")
    if len(taken) >= COURSES_PER_STUDENT:
        raise Refused("the student has too many courses")

    # One event counts for both the course and the student.
    tx.append(f"student-{student}", Enrolled(course, student))
