"""A program's command for a misspelt queue or node is carried out, with a warning."""

from clikit import Place

from callboard.messages import Done, DrainNode, Scale, SetPaused


def test_a_typo_in_a_message_is_logged(tmp_path, caplog):
    place = Place(tmp_path)
    with place.node("--queue", "default:1", "--node-id", "web-1") as node:
        node.wait_event("heartbeat.session_opened")
        dispatcher = place.client.dispatcher
        dispatcher.ask(Scale("default", 1))
        assert dispatcher.ask(Scale("defualt", 3)) == Done(3)
        dispatcher.ask(Scale("defualt", None))
        dispatcher.tell(SetPaused("defalt", paused=True))
        dispatcher.ask(DrainNode("web1"))
    assert [one.getMessage().split(";")[0] for one in caplog.records if one.name == "callboard.orders"] == [
        "no live node serves queue 'defualt' (did you mean 'default'?)",
        "no live node serves queue 'defalt' (did you mean 'default'?)",
        "no live node is named 'web1' (did you mean 'web-1'?)",
    ]
