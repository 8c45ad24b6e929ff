from plots import headline


def test_the_panels_share_their_stores_and_their_scale() -> None:
    figure = headline.draw({"short": {"batchkv": [8, 7, 9], "Redis": [2, 1, 3]}, "long": {"Redis": [1, 1, 1], "batchkv": [4, 3, 5]}})
    short, long = figure.axes
    assert [label.get_text() for label in short.get_yticklabels()] == ["batchkv", "Redis"]
    assert [bar.get_width() for bar in long.patches] == [4, 1]
    assert short.get_xlim() == long.get_xlim()
