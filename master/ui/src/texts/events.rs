//! Texts of events.

texts! {
    all_severities: "All severities", "모든 심각도", "所有级别", "すべての重大度";
    anonymous_user: "anonymous user", "익명 사용자", "匿名用户", "匿名ユーザー";
    errors_only: "Errors", "오류", "错误", "エラー";
    event_alert_ended(kind): "recovered from the alert {kind}.", "{kind} 경고가 해소되었습니다.", "的告警 {kind} 已恢复。", "のアラート {kind} が解消しました。";
    event_alert_raised(kind, what): "raised the alert {kind}: {what}", "{kind} 경고가 발생했습니다: {what}", "触发了告警 {kind}：{what}", "でアラート {kind} が発生しました: {what}";
    event_booted(version): "booted with bramble {version}.", "bramble {version}(으)로 부팅했습니다.", "已开机，运行 bramble {version}。", "が bramble {version} で起動しました。";
    event_completed: "completed.", "완료되었습니다.", "已完成。", "が完了しました。";
    event_crashed(version): "restarted bramble {version} after it had exited unexpectedly.", "예기치 않은 종료 후 bramble {version}을(를) 다시 시작했습니다.", "在意外退出后重启了 bramble {version}。", "が予期しない終了の後に bramble {version} を再起動しました。";
    event_deleted(user): "was deleted by {user}.", "{user}이(가) 삭제했습니다.", "由 {user} 删除。", "を {user} が削除しました。";
    event_deployed(user): "was deployed by {user}.", "{user}이(가) 배포했습니다.", "由 {user} 部署。", "を {user} がデプロイしました。";
    event_draining: "started draining.", "드레인을 시작했습니다.", "开始排空。", "のドレインを開始しました。";
    event_elected: "was elected leader.", "리더로 선출되었습니다.", "当选为领导者。", "がリーダーに選出されました。";
    event_exit(node, reason): "failed on {node}: {reason}.", "{node}에서 실패했습니다: {reason}.", "在 {node} 上失败：{reason}。", "が {node} で失敗しました: {reason}。";
    event_exited(node): "exited on {node} with code 0.", "{node}에서 코드 0으로 종료되었습니다.", "在 {node} 上以代码 0 退出。", "が {node} でコード 0 で終了しました。";
    event_finished: "finished deploying.", "배포가 완료되었습니다.", "部署完成。", "のデプロイが完了しました。";
    event_healthy(node): "passes its health check again on {node}.", "{node}에서 헬스 체크를 다시 통과했습니다.", "在 {node} 上重新通过健康检查。", "が {node} でヘルスチェックに再び成功しました。";
    event_joined: "joined the cluster.", "클러스터에 참여했습니다.", "已加入集群。", "がクラスターに参加しました。";
    event_logged_in: "logged in.", "로그인했습니다.", "已登录。", "がログインしました。";
    event_login_refused: "sent an invalid password or token.", "잘못된 비밀번호 또는 토큰을 보냈습니다.", "提交了无效的密码或令牌。", "が無効なパスワードまたはトークンを送信しました。";
    event_node_removed: "was removed from the cluster.", "클러스터에서 제거되었습니다.", "已从集群中移除。", "がクラスターから削除されました。";
    event_offline: "stopped responding and was marked offline.", "응답하지 않아 오프라인으로 표시되었습니다.", "停止响应，已标记为离线。", "が応答しなくなり、オフラインになりました。";
    event_online: "is back online.", "다시 온라인 상태가 되었습니다.", "已恢复在线。", "がオンラインに戻りました。";
    event_power_lost(version): "booted with bramble {version} after a power cut or a system crash.", "정전 또는 시스템 충돌 후 bramble {version}(으)로 부팅했습니다.", "在断电或系统崩溃后开机，运行 bramble {version}。", "が停電またはシステムクラッシュの後に bramble {version} で起動しました。";
    event_request(request, status): "sent {request}: status {status}.", "{request} 요청을 보냈습니다: 상태 {status}.", "发送了 {request}：状态 {status}。", "が {request} を送信しました: ステータス {status}。";
    event_request_abandoned(request): "sent {request} and disconnected.", "{request} 요청을 보낸 뒤 연결을 끊었습니다.", "发送了 {request} 后断开连接。", "が {request} を送信して切断しました。";
    event_rolled_back(user): "was rolled back by {user}.", "{user}이(가) 롤백했습니다.", "由 {user} 回滚。", "を {user} がロールバックしました。";
    event_run_failed(reason): "failed: {reason}.", "실패했습니다: {reason}.", "失败：{reason}。", "が失敗しました: {reason}。";
    event_run_stopped: "was stopped.", "중지되었습니다.", "已停止。", "が停止されました。";
    event_run_succeeded(time): "completed in {time}.", "{time} 만에 완료되었습니다.", "已完成，用时 {time}。", "が {time}で完了しました。";
    event_run_unknown: "ended without a known result.", "결과를 알 수 없이 종료되었습니다.", "已结束，结果未知。", "が結果不明のまま終了しました。";
    event_scaled(before, after, reason): "was autoscaled from {before} to {after} ({reason}).", "{before}개에서 {after}개로 자동 확장되었습니다({reason}).", "已从 {before} 个自动伸缩到 {after} 个（{reason}）。", "が {before} から {after} にオートスケールされました ({reason})。";
    event_started(version): "started bramble {version}.", "bramble {version}을(를) 시작했습니다.", "已启动 bramble {version}。", "が bramble {version} を開始しました。";
    event_timed_out: "did not become healthy in time and was rolled back.", "제한 시간 안에 정상이 되지 않아 롤백되었습니다.", "未能按时达到健康状态，已回滚。", "が時間内に正常にならず、ロールバックされました。";
    event_undrained: "accepts tasks again.", "다시 태스크를 받습니다.", "已恢复调度。", "へのスケジュールを再開しました。";
    event_unhealthy(node): "failed its health check on {node}.", "{node}에서 헬스 체크에 실패했습니다.", "在 {node} 上未通过健康检查。", "が {node} でヘルスチェックに失敗しました。";
    events_hint: "Changes, failures, alerts and logins, newest first", "변경, 실패, 경고, 로그인(최신순)", "变更、故障、告警和登录，最新的在前", "変更、障害、アラート、ログイン (新しい順)";
    local_user: "local user", "로컬 사용자", "本地用户", "ローカルユーザー";
    logs_since: "From", "시작", "从", "開始";
    logs_until: "To", "끝", "到", "終了";
    no_events: "No events yet", "아직 이벤트가 없습니다", "还没有事件", "イベントはまだありません";
    search_events: "App, job or node", "앱, 작업 또는 노드", "应用、作业或节点", "アプリ、ジョブ、ノード";
    severity: "Severity", "심각도", "级别", "重大度";
    test_notifications: "Send test notification", "테스트 알림 보내기", "发送测试通知", "テスト通知を送信";
    warnings_and_errors: "Warnings and errors", "경고 및 오류", "警告和错误", "警告とエラー";
    with_token(name): "token {name}", "토큰 {name}", "令牌 {name}", "トークン {name}";
}
